package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file contains the code that records every new certificate, regardless of how it was
// requested.

// credentialLevel is the feature level from which all members reject compromised keys, understand
// the rows for last use, hosts and OIDC grants, and can serve the previous certificate on the
// public port.
const credentialLevel = state.HistoryLevel

// The methods by which a certificate can be obtained. A renewal inherits the method of its
// predecessor.
const (
	viaAdmin = "admin" // requested by an admin
	viaGrant = "grant" // requested with a request token, a cfssl key or a client certificate
	viaOIDC  = "oidc"
	viaACME  = "acme"
	viaSwarm = "swarm" // requested by a swarm manager
	viaHost  = "host"  // issued by a member for its own host

	viaUnrecorded = "unrecorded" // first seen when a client presented it
)

// ACMEAccount is the prefix of an ACME account's principal name. It is followed by the account ID.
const ACMEAccount = "ACME account "

// via returns how the certificate was obtained. For records written by earlier releases, it infers
// the method from other fields.
func (r *issuedRecord) via() string {
	switch {
	case r.Via != "":
		return r.Via
	case r.Grant != "":
		return viaGrant
	case strings.HasPrefix(r.By, ACMEAccount):
		return viaACME
	case r.Profile == profileSwarmNode:
		return viaSwarm
	}
	return viaAdmin
}

// needsProof returns an error if possession of the key is not enough to renew the certificate,
// because the method that obtained it requires additional proof.
func (r *issuedRecord) needsProof() error {
	switch r.via() {
	case viaACME:
		return certs.ErrPolicy.WithHint("the certificate was ordered through ACME, which requires validation for each order; renew the certificate with the ACME client")
	case viaOIDC:
		return certs.ErrPolicy.WithHint("the certificate was requested with an OIDC token: request a new certificate with a current token")
	case viaUnrecorded:
		return errNoRecord
	case viaSwarm:
		return certs.ErrPolicy.WithHint("the certificate was requested by a swarm manager and can be renewed only by the swarm")
	}
	return nil
}

// ParentOf returns the ISSUER/SERIAL of the certificate that who authenticated with, or "" if who
// has no certificate.
func ParentOf(who policy.Principal) string {
	if c, ok := who.Certificate(); ok {
		return nameText(c)
	}
	return ""
}

func nameText(c policy.Certificate) string { return c.Issuer + "/" + c.Serial }

func parseName(text string) policy.Certificate {
	issuer, serial, _ := strings.Cut(text, "/")
	return policy.Certificate{Issuer: issuer, Serial: serial}
}

// issuance is a certificate that has been signed but not yet recorded.
type issuance struct {
	name       policy.Certificate
	leaf       *x509.Certificate
	record     issuedRecord
	authority  string // CA under which status reports the certificate when it nears expiry; empty: not reported
	conditions []state.Compare
	puts       []*state.Put // rows to write together with the record
}

func newIssuance(leaf, issuer *x509.Certificate, profile, via string, by policy.Principal) *issuance {
	return &issuance{name: certs.Name(leaf, issuer), leaf: leaf, record: issuedRecord{
		Profile: profile, NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter, By: by.String(), Via: via, Parent: ParentOf(by), DER: leaf.Raw,
	}}
}

func (i *issuance) add(conditions []state.Compare, puts ...*state.Put) {
	i.conditions, i.puts = append(i.conditions, conditions...), append(i.puts, puts...)
}

// addToChain adds a new certificate to the renewal chain of an earlier certificate, so that revoking
// either of them revokes both.
func (rs *records) addToChain(ctx context.Context, i *issuance, previous policy.Certificate, record *issuedRecord) error {
	chain, err := rs.chain(ctx, renewalChainOf(previous, record), false)
	if err != nil {
		return err
	}
	if chain.Ended {
		return pkitypes.ErrRenewRevoked
	}
	if chain.dropExpired(rs.o.Now()); len(chain.Live) >= maxLive {
		return pkitypes.ErrRenewsTooOften.WithHint("%d renewals of the same certificate are currently valid; check whether a client is renewing in a loop", len(chain.Live))
	}
	chain.Live = append(chain.Live, liveCertificate{i.name.Issuer, i.name.Serial, i.leaf.NotAfter})
	row, err := putJSON(renewalChainKey(chain.name), chain)
	if err != nil {
		return err
	}
	i.record.RenewalChain = chain.name
	i.add([]state.Compare{caspace.Unchanged(row.Key, chain.revision)}, row)
	return nil
}

// recordRenewal marks a new certificate as the renewal of an earlier certificate, which must not be
// revoked.
func (rs *records) recordRenewal(ctx context.Context, i *issuance, previous policy.Certificate, record *issuedRecord) error {
	revoked, err := rs.row(ctx, state.RevokedKey(previous))
	if err != nil {
		return err
	}
	if revoked != nil {
		return pkitypes.ErrRenewRevoked
	}
	if err := rs.addToChain(ctx, i, previous, record); err != nil {
		return err
	}
	i.record.By, i.record.Via, i.record.Parent, i.record.Grant = record.By, record.via(), record.Parent, record.Grant
	if record.via() == viaUnrecorded { // a renewal must not end the report
		i.add(nil, caspace.Put(unrecordedKey(i.name), nil))
	}
	if record.By == rs.o.System.String() { // the renewal stays on the same member's host
		i.record.Member = cmp.Or(i.record.Member, record.Member)
	}
	i.add([]state.Compare{caspace.Absent(state.RevokedKey(previous))})
	return nil
}

// recordCallerRenewal marks a new certificate as the renewal of the caller's certificate, if
// matches accepts the record of the caller's certificate. It does nothing if there is no record,
// which can happen after a restore.
func (rs *records) recordCallerRenewal(ctx context.Context, i *issuance, who policy.Principal, matches func(*issuedRecord) bool) error {
	previous, ok := who.Certificate()
	if !ok {
		return nil
	}
	record, err := rs.issued(ctx, previous, false)
	if errors.Is(err, pkitypes.ErrNoSuchCertificate) || err == nil && !matches(record) {
		return nil
	}
	if err != nil {
		return err
	}
	return rs.recordRenewal(ctx, i, previous, record)
}

// keep writes an audit event with the given action and subject, and then commits the record of a
// certificate. done is false if a row that the certificate depends on has changed.
func (rs *records) keep(ctx context.Context, who policy.Principal, i *issuance, action, subject string) (done bool, err error) {
	if err := rs.refuseCompromised(ctx, i.leaf); err != nil {
		return false, err
	}
	row, err := putJSON(issuedKey(i.name.Issuer, i.name.Serial), i.record)
	if err != nil {
		return false, err
	}
	var reminder []*state.Put
	if i.authority != "" {
		if reminder, err = reminderRows(i.authority, i.name, &i.record); err != nil {
			return false, err
		}
	}
	if err := rs.o.Core.RecordControl(who, action, subject); err != nil {
		return false, err
	}
	conditions := append(slices.Clone(i.conditions), caspace.Absent(row.Key), caspace.Absent(compromisedKey(i.leaf)))
	return rs.commit(ctx, who, conditions, slices.Concat(i.puts, reminder, []*state.Put{row})...)
}
