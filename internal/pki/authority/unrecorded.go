package authority

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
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
	unrecordedPrefix = "unrecorded/"
	actionDiscover   = "certificate discover"
	// maxPresented limits the number of certificates that wait for Record. A certificate beyond
	// the limit is checked at its next use.
	maxPresented = 10_000
)

func unrecordedKey(c policy.Certificate) []byte { return []byte(unrecordedPrefix + nameText(c)) }

// Unrecorded finds the certificates that clients present although this cluster has no record of
// issuing them. Either a restore lost the record, or a restored copy of the cluster issued the
// certificate. The cluster cannot tell these cases apart, so it accepts such a certificate and adds
// a record, through which admins list and revoke it like any other. See also HolderRemoved.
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
	roles := u.acceptedIssuers()
	var failed error
	for name, leaf := range noted {
		kv, err := u.space.Get(ctx, issuedKey(name.Issuer, name.Serial), true)
		if err != nil {
			return err
		}
		role := roles[name.Issuer]
		if kv == nil && role != "" {
			if failed == nil {
				failed = u.record(ctx, role, name, leaf)
			}
			if failed != nil {
				continue
			}
		}
		// The holder may have been removed between the handshake and the record.
		removed, err := HolderRemoved(u.o.Core.AuthorityRow, role, name, leaf)
		if err == nil && removed {
			_, err = u.revoker.Revoke(ctx, u.o.System, RevokeRequest{Authority: role, Certificate: leaf, Reason: RemovalReason, Force: true})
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

// HolderRemoved reports whether a certificate without a record of its issuance is older than the
// removal of the identity with its name and role. The removal could not revoke that certificate, so it
// must be refused. row reads a row of SpaceCA.
//
// Only NotBefore tells the age, and issuers backdate it by different periods. HolderRemoved assumes the
// shortest, so it may include a certificate that was issued up to an hour after the removal.
func HolderRemoved(row func(key []byte) ([]byte, error), role string, name policy.Certificate, leaf *x509.Certificate) (bool, error) {
	value, err := row([]byte(removedNamePrefix + leaf.Subject.CommonName))
	if err != nil || value == nil {
		return false, err
	}
	var removed removedName
	if err := json.Unmarshal(value, &removed); err != nil || leaf.NotBefore.Add(certs.Backdate).After(removed[role]) {
		return false, err
	}
	if value, err = row(issuedKey(name.Issuer, name.Serial)); err != nil || value == nil {
		return err == nil, err
	}
	var record issuedRecord
	err = json.Unmarshal(value, &record)
	return record.via() == viaUnrecorded, err
}

// CheckEnforced returns an error unless every member applies HolderRemoved.
func (u *Unrecorded) CheckEnforced(ctx context.Context) error {
	err := u.requireLevel(ctx, state.RemovedHolderLevel)
	if errors.Is(err, state.ErrFeatureLevel) {
		return state.ErrFeatureLevel.WithHint("the name's certificates remain valid. Finish the upgrade (see: holdfast upgrade status), or revoke each with `holdfast cert revoke CA --cert FILE`")
	}
	return err
}

// acceptedIssuers maps the key digests of the built-in issuers that members accept from clients to
// the names of their roles.
func (u *Unrecorded) acceptedIssuers() map[string]string {
	roles, trusted := map[string]string{}, u.own.Trusted()
	for _, g := range trusted.generations() {
		for role, issuer := range g.Issuers {
			if role != policy.RoleMember {
				roles[certs.KeyDigest(issuer)] = Roles()[role]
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
	done, err := u.update(ctx, u.o.System, issuedKey(name.Issuer, name.Serial), 0, record, caspace.Put(unrecordedKey(name), nil))
	if err != nil || !done {
		return err
	}
	u.o.Log.Warn("a client uses a certificate that this cluster has no record of issuing", "role", role, "subject", dn, "serial", name.Serial, "hint", "run `holdfast status`")
	return u.o.Core.RecordControl(u.o.System, actionDiscover, fmt.Sprintf("%s certificate %s of %q", role, nameText(name), leaf.Subject.CommonName))
}

// Accepted returns up to limit of the certificates that Record has found and that members still
// accept. It reads this member's local state.
func (u *Unrecorded) Accepted(ctx context.Context, limit int) (list []pkitypes.Credential, err error) {
	roles := u.acceptedIssuers()
	for _, issuer := range slices.Sorted(maps.Keys(roles)) {
		err := u.space.Scan(ctx, caspace.Prefix(unrecordedPrefix+issuer), true, func(kv *mvcc.KV) error {
			name := parseName(string(kv.Key[len(unrecordedPrefix):]))
			r, err := u.records.issued(ctx, name, true)
			if err != nil || r.via() != viaUnrecorded || u.o.Now().After(r.NotAfter) {
				return err
			}
			if revoked, err := u.space.Get(ctx, state.RevokedKey(name), true); err != nil || revoked != nil {
				return err
			}
			role := roles[issuer]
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
