package authority

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// A revocation cannot find a renewal whose record a recovery has lost. It therefore also covers every
// earlier unrecorded certificate with the same role and common name. It revokes those that clients have
// presented, and stores its time as the name's cutoff, with which members refuse the others.
//
// The admin certificates of hosts share a name, so each host also has a cutoff of its own. Earlier
// releases did not put the host in the subject, and their certificates share the cutoff of the host "".

// neverAgain is the cutoff of a removed member's host. A restored copy of the cluster does not know of
// the removal, and continues to renew the host's certificate.
var neverAgain = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

func cutoffKey(role, name string) []byte { return []byte(caspace.CutoffRows + role + "/" + name) }

func hostCutoffKey(host string) []byte { return cutoffKey("host", host) }

// presentedKey returns the key of a row that each new record of an unrecorded certificate writes. A
// concurrent revocation of the name then either repeats its plan, or commits before the record.
func presentedKey(role, name string) []byte { return changedKey(role + "/" + name) }

// CutOff reports whether a certificate of a role has no record of its issuance, and predates the cutoff
// of its name or host. row reads a row of SpaceCA.
//
// Only NotBefore tells the age, and issuers backdate it by different periods. CutOff assumes the
// shortest, so it may include a certificate that was issued up to an hour after the cutoff.
func CutOff(row func(key []byte) ([]byte, error), role policy.Role, name policy.Certificate, leaf *x509.Certificate) (bool, error) {
	early, err := predates(row, cutoffKey(roleNames[role], leaf.Subject.CommonName), leaf)
	if err == nil && !early && role == policy.RoleAdmin && leaf.Subject.CommonName == hostAdminName {
		early, err = predates(row, hostCutoffKey(leaf.Subject.SerialNumber), leaf)
	}
	if err != nil || !early {
		return false, err
	}
	value, err := row(issuedKey(name.Issuer, name.Serial))
	if err != nil || value == nil {
		return err == nil, err
	}
	var record issuedRecord
	err = json.Unmarshal(value, &record)
	return record.via() == viaUnrecorded, err
}

// predates reports whether leaf may have been issued before the cutoff at key.
func predates(row func(key []byte) ([]byte, error), key []byte, leaf *x509.Certificate) (bool, error) {
	value, err := row(key)
	if err != nil || value == nil {
		return false, err
	}
	var cutoff time.Time
	err = json.Unmarshal(value, &cutoff)
	return !leaf.NotBefore.Add(certs.Backdate).After(cutoff), err
}

// CheckCutoffs returns an error unless every member applies CutOff.
func (rv *Revoker) CheckCutoffs(ctx context.Context) error {
	err := rv.requireLevel(ctx, state.CutoffLevel)
	if errors.Is(err, state.ErrFeatureLevel) {
		return state.ErrFeatureLevel.WithHint("the name's certificates remain valid. Finish the upgrade (see: holdfast upgrade status), or revoke each with `holdfast cert revoke CA --cert FILE`")
	}
	return err
}

// hasCutoffs reports whether members accept the certificates of n from clients.
func (n *CA) hasCutoffs() bool { return n.role != policy.RoleNone && n.role != policy.RoleMember }

// cutoffName returns the name whose unrecorded certificates r covers, if any. Revoking one unrecorded
// certificate covers no others, so that an admin can replace those of a shared name one at a time.
func cutoffName(n *CA, r RevokeRequest, reason int, targets []revocationTarget) (name string, ok bool) {
	switch {
	case !n.hasCutoffs() || r.noCutoff:
		return "", false
	case r.Host != "":
		return hostAdminName, true
	case r.CommonName != "":
		return r.CommonName, true
	}
	return targets[0].record.Subject, reason != reasonSuperseded && targets[0].record.via() != viaUnrecorded
}

// cutoffHost returns the member to whose host the cutoff of r is limited, if any. gone is true if that
// member will never need a certificate again. The revocation of a previous member's certificate thus
// has the effect of the member's removal.
func (rv *Revoker) cutoffHost(ctx context.Context, n *CA, r RevokeRequest, targets []revocationTarget) (host string, gone bool, err error) {
	if r.Host != "" || r.CommonName != "" || n.role != policy.RoleAdmin {
		return r.Host, rv.wasRemoved(r.Host), nil
	}
	v := targets[0]
	host = rv.hostOf(&v.record)
	if own, err := rv.ownMembers(ctx); err != nil || host == "" || own[host] {
		return "", false, err
	}
	chain, err := rv.records.chainRecords(ctx, renewalChainOf(policy.Certificate{Issuer: certs.KeyDigest(n.Certificate()), Serial: v.serial}, &v.record))
	for _, record := range chain {
		if record.Member != host { // the unrecorded renewals may name either member
			return "", false, nil
		}
	}
	return host, true, err
}

// advanceCutoff adds to p the row that moves the cutoff at key to the given time, unless it is later.
func (rv *Revoker) advanceCutoff(ctx context.Context, key []byte, to time.Time, p *revocationPlan) error {
	var last time.Time
	revision, err := rv.space.Load(ctx, key, true, &last)
	if err != nil {
		return err
	}
	p.conditions = append(p.conditions, caspace.Unchanged(key, revision))
	if !to.After(last) {
		return nil
	}
	row, err := putJSON(key, to)
	p.cutoffs = append(p.cutoffs, row)
	return err
}

// mayBeOfHost reports whether r may be a certificate of the given member's host.
func (r *issuedRecord) mayBeOfHost(host string) bool {
	leaf, err := pemfile.ParseCertificate(r.DER)
	return err != nil || leaf.Subject.SerialNumber == host || leaf.Subject.SerialNumber == ""
}

// planCutoff adds the cutoff of a name to p, and the name's presented certificates to its targets. If
// host is not empty, both are limited to that host. See cutoffHost for gone.
func (rv *Revoker) planCutoff(ctx context.Context, role policy.Role, name, host string, gone bool, p *revocationPlan) error {
	guard := presentedKey(roleNames[role], name)
	presented, err := rv.space.Get(ctx, guard, false) // also brings the local state up to date
	if err != nil {
		return err
	}
	p.conditions = append(p.conditions, caspace.Unchanged(guard, caspace.Revision(presented)))
	if now := rv.now(); host == "" {
		err = rv.advanceCutoff(ctx, cutoffKey(roleNames[role], name), now, p)
	} else {
		own := now
		if gone {
			own = neverAgain
		}
		err = errors.Join(rv.advanceCutoff(ctx, hostCutoffKey(host), own, p), rv.advanceCutoff(ctx, hostCutoffKey(""), now, p))
	}
	if err != nil {
		return err
	}
	roles, limit := rv.own.acceptedIssuers(), len(p.targets)+maxRevocationsPerTxn
	return rv.space.Scan(ctx, caspace.Prefix(caspace.UnrecordedRows), true, func(kv *mvcc.KV) error {
		c := parseName(string(kv.Key[len(caspace.UnrecordedRows):]))
		if roles[c.Issuer] != role {
			return nil
		}
		r, err := rv.records.validUnrecorded(ctx, c)
		if r == nil || r.Subject != name || host != "" && !r.mayBeOfHost(host) || slices.ContainsFunc(p.targets, func(v revocationTarget) bool { return v.serial == c.Serial }) {
			return err
		}
		if len(p.targets) == limit {
			p.more = true
			return caspace.ErrStop
		}
		p.targets = append(p.targets, revocationTarget{serial: c.Serial, record: *r, issuer: c.Issuer, presumed: true})
		return nil
	})
}
