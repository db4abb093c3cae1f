package authority

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	actionDiscover = "certificate discover"
	// maxPresented limits the number of certificates that wait for Record. A certificate beyond
	// the limit is checked at its next use.
	maxPresented = 10_000
)

func unrecordedKey(c policy.Certificate) []byte { return []byte(caspace.UnrecordedRows + nameText(c)) }

// Unrecorded finds the certificates that clients present although this cluster has no record of
// issuing them. Either a restore lost the record, or a restored copy of the cluster issued the
// certificate. The cluster cannot tell these cases apart, so it accepts such a certificate and adds
// a record, through which admins list and revoke it like any other. See also CutOff.
type Unrecorded struct {
	*base
	own     *ClusterIssuers
	records *records
	revoker *Revoker

	mu        sync.Mutex
	presented map[policy.Certificate]*x509.Certificate
}

// Note remembers a certificate that a member has accepted from a client. It does not block.
func (u *Unrecorded) Note(name policy.Certificate, leaf *x509.Certificate) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.presented) < maxPresented {
		u.presented[name] = leaf
	}
}

// Record adds a record for each noted certificate that has none. A certificate stays noted until
// its record is committed. Each member calls Record every second.
func (u *Unrecorded) Record(ctx context.Context) error {
	u.mu.Lock()
	noted := maps.Clone(u.presented)
	u.mu.Unlock()
	if len(noted) == 0 || u.own.ready() != nil {
		return nil
	}
	roles := u.own.acceptedIssuers()
	var failed error
	for name, leaf := range noted {
		kv, err := u.space.Get(ctx, issuedKey(name.Issuer, name.Serial), true)
		if err != nil {
			return err
		}
		role := roles[name.Issuer]
		if kv == nil && role != policy.RoleNone {
			if failed == nil {
				failed = u.record(ctx, roleNames[role], name, leaf)
			}
			if failed != nil {
				continue
			}
		}
		// The name may have been revoked between the handshake and the record.
		refused, err := CutOff(u.o.Core.AuthorityRow, role, name, leaf)
		if err == nil && refused {
			_, err = u.revoker.Revoke(ctx, u.o.System, RevokeRequest{Authority: roleNames[role], Certificate: leaf, Reason: RemovalReason, Force: true})
		}
		if err != nil {
			return err
		}
		u.mu.Lock()
		delete(u.presented, name)
		u.mu.Unlock()
	}
	return failed
}

// acceptedIssuers maps the key digests of the built-in issuers that members accept from clients to
// their roles.
func (is *ClusterIssuers) acceptedIssuers() map[string]policy.Role {
	roles, trusted := map[string]policy.Role{}, is.Trusted()
	for _, g := range trusted.generations() {
		for role, issuer := range g.Issuers {
			if role != policy.RoleMember {
				roles[certs.KeyDigest(issuer)] = role
			}
		}
	}
	return roles
}

func (u *Unrecorded) record(ctx context.Context, role string, name policy.Certificate, leaf *x509.Certificate) error {
	dn := printable(leaf.Subject.String())
	if subject, err := certs.SubjectOf(leaf); err == nil {
		dn = subject.String()
	}
	record := issuedRecord{
		Profile: role, Subject: leaf.Subject.CommonName, DN: dn, NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter,
		By: "(unrecorded)", Via: viaUnrecorded, Renewable: new(false), DER: leaf.Raw,
	}
	// The condition fails if this member had merely not applied the record yet.
	done, err := u.update(ctx, u.o.System, issuedKey(name.Issuer, name.Serial), 0, record, caspace.Put(unrecordedKey(name), nil), caspace.Put(presentedKey(role, record.Subject), nil))
	if err != nil || !done {
		return err
	}
	u.o.Log.Warn("a client uses a certificate that this cluster has no record of issuing", "role", role, "subject", dn, "serial", name.Serial, "hint", "run `holdfast status`")
	return u.o.Core.RecordControl(u.o.System, actionDiscover, fmt.Sprintf("%s certificate %s of %q", role, nameText(name), leaf.Subject.CommonName))
}

// Accepted returns up to limit of the certificates that Record has found and that members still
// accept. It reads this member's local state.
func (u *Unrecorded) Accepted(ctx context.Context, limit int) (list []pkitypes.Credential, err error) {
	roles := u.own.acceptedIssuers()
	for _, issuer := range slices.Sorted(maps.Keys(roles)) {
		err := u.space.Scan(ctx, caspace.Prefix(caspace.UnrecordedRows+issuer), true, func(kv *mvcc.KV) error {
			name := parseName(string(kv.Key[len(caspace.UnrecordedRows):]))
			r, err := u.records.validUnrecorded(ctx, name)
			if r == nil {
				return err
			}
			role := roleNames[roles[issuer]]
			list = append(list, pkitypes.Credential{ID: kindCertificate + "/" + role + "/" + name.Serial, Kind: role, Subject: r.Subject})
			if len(list) == limit {
				return caspace.ErrStop
			}
			return nil
		})
		if err != nil || len(list) == limit {
			return list, err
		}
	}
	return list, nil
}

// validUnrecorded returns the record of c if c is unrecorded, unexpired and unrevoked, and otherwise
// nil. It reads this member's local state.
func (rs *records) validUnrecorded(ctx context.Context, c policy.Certificate) (*issuedRecord, error) {
	if revoked, err := rs.space.Get(ctx, state.RevokedKey(c), true); err != nil || revoked != nil {
		return nil, err
	}
	r, err := rs.issued(ctx, c, true)
	if err != nil || r.via() != viaUnrecorded || rs.o.Now().After(r.NotAfter) {
		return nil, err
	}
	return r, nil
}
