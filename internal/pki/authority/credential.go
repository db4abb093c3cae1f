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
	"holdfast.dev/holdfast/internal/store/state"
)

// This file has the path that every new certificate takes into the records, however it was requested.

// credentialLevel is the feature level from which every member refuses compromised keys, and knows
// the rows of uses, hosts and OIDC grants, and the previous certificate of the public port.
const credentialLevel = state.HistoryLevel

// The ways to obtain a certificate. A renewal keeps the way of its predecessor.
const (
	viaAdmin = "admin" // an admin asked for it
	viaGrant = "grant" // with a request token, a cfssl key or a client certificate
	viaOIDC  = "oidc"
	viaACME  = "acme"
	viaSwarm = "swarm" // a swarm manager asked for it
	viaHost  = "host"  // a member issued it for its own host
)

// ACMEAccount begins the name of the principal of an ACME account. The account's ID follows.
const ACMEAccount = "ACME account "

// via returns how a certificate was obtained. Records of earlier releases imply it.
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

// needsProof returns an error if the way by which a certificate was obtained checks something that
// the certificate's key does not prove.
func (r *issuedRecord) needsProof() error {
	switch r.via() {
	case viaACME:
		return certs.ErrPolicy.WithHint("the certificate was ordered with ACME, and each order needs a new proof of its names: renew it with the ACME client")
	case viaOIDC:
		return certs.ErrPolicy.WithHint("the certificate was requested with an OIDC token: request a new certificate with a current token")
	case viaSwarm:
		return certs.ErrPolicy.WithHint("a swarm manager requested the certificate, and only the swarm renews it")
	}
	return nil
}

// ParentOf returns how records name the certificate with which who acts; empty if who has none.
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

// issuance is a certificate that is signed, and not yet on record.
type issuance struct {
	name       policy.Certificate
	leaf       *x509.Certificate
	record     issuedRecord
	authority  string // if not empty, status reports the certificate under this CA when it expires soon
	conditions []state.Compare
	puts       []*state.Put // written with the record
}

func newIssuance(leaf, issuer *x509.Certificate, profile, via string, by policy.Principal) *issuance {
	return &issuance{name: certs.Name(leaf, issuer), leaf: leaf, record: issuedRecord{
		Profile: profile, NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter, By: by.String(), Via: via, Parent: ParentOf(by), DER: leaf.Raw,
	}}
}

func (i *issuance) add(conditions []state.Compare, puts ...*state.Put) {
	i.conditions, i.puts = append(i.conditions, conditions...), append(i.puts, puts...)
}

// join adds a new certificate to the line of an earlier one, so that revoking either ends both.
func (rs *records) join(ctx context.Context, i *issuance, previous policy.Certificate, record *issuedRecord) error {
	line, err := rs.line(ctx, lineOf(previous, record), false)
	if err != nil {
		return err
	}
	if line.Ended {
		return pkitypes.ErrRenewRevoked
	}
	if line.forget(rs.o.Now()); len(line.Live) >= maxLive {
		return pkitypes.ErrRenewsTooOften.WithHint("%d certificates that were renewed from one are valid now: does a program renew in a loop?", len(line.Live))
	}
	line.Live = append(line.Live, liveCertificate{i.name.Issuer, i.name.Serial, i.leaf.NotAfter})
	row, err := putJSON(lineKey(line.name), line)
	if err != nil {
		return err
	}
	i.record.Line = line.name
	i.add([]state.Compare{unchanged(row.Key, line.revision)}, row)
	return nil
}

// succeed makes a new certificate the renewal of an earlier one, which must not be revoked.
func (rs *records) succeed(ctx context.Context, i *issuance, previous policy.Certificate, record *issuedRecord) error {
	revoked, err := rs.row(ctx, state.RevokedKey(previous))
	if err != nil {
		return err
	}
	if revoked != nil {
		return pkitypes.ErrRenewRevoked
	}
	if err := rs.join(ctx, i, previous, record); err != nil {
		return err
	}
	i.record.By, i.record.Via, i.record.Parent, i.record.Grant = record.By, record.via(), record.Parent, record.Grant
	if record.By == rs.o.System.String() { // it stays on that member's host
		i.record.Member = cmp.Or(i.record.Member, record.Member)
	}
	i.add([]state.Compare{absent(state.RevokedKey(previous))})
	return nil
}

// succeedCaller makes a new certificate the renewal of the certificate with which who acts, if that
// is on record and matches. A restored cluster may lack the record.
func (rs *records) succeedCaller(ctx context.Context, i *issuance, who policy.Principal, matches func(*issuedRecord) bool) error {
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
	return rs.succeed(ctx, i, previous, record)
}

// keep commits the record of a certificate, after an audit event with this action and subject.
// done is false if something has changed on which the certificate depends.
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
		if reminder, err = remind(i.authority, i.name, &i.record); err != nil {
			return false, err
		}
	}
	if err := rs.o.Core.RecordControl(who, action, subject); err != nil {
		return false, err
	}
	conditions := append(slices.Clone(i.conditions), absent(row.Key), absent(compromisedKey(i.leaf)))
	return rs.commit(ctx, who, conditions, slices.Concat(i.puts, reminder, []*state.Put{row})...)
}
