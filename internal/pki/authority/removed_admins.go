package authority

import (
	"context"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// This file revokes the admin certificates that removed members wrote to their hosts.

// reasonCeased is cessationOfOperation in RFC 5280.
const reasonCeased = 5

// SparedAdmin is the admin certificate on the host of a removed member. The certificate is not
// revoked, because no other admin certificate is valid.
type SparedAdmin struct {
	Member string `json:"member"`
	Serial string `json:"serial"`
}

// hostAdmin is an admin certificate that a member wrote to its host.
type hostAdmin struct {
	issuer *CA
	SparedAdmin
}

// SparedAdmins returns the admin certificates of removed members that have not been revoked. It
// reads this member's local state.
func (rm *Removals) SparedAdmins(ctx context.Context) ([]SparedAdmin, error) {
	_, list, err := rm.spared(ctx)
	return list, err
}

func (rm *Removals) spared(ctx context.Context) (kv *mvcc.KV, list []SparedAdmin, err error) {
	if kv, err = rm.space.Get(ctx, []byte(caspace.SparedAdminsRow), true); err == nil && kv != nil {
		err = caspace.Decode(kv, &list)
	}
	return kv, list, err
}

// hostOf returns the member that wrote the certificate of r, or a predecessor, to its host, or "".
func (b *base) hostOf(r *issuedRecord) string {
	if r.By != b.o.System.String() {
		return ""
	}
	return r.Member
}

// HostOf returns the hexadecimal ID of the member that wrote the admin certificate c to its host, or
// "". It reads this member's local state.
func (rm *Removals) HostOf(ctx context.Context, c policy.Certificate) string {
	r, err := rm.records.issued(ctx, c, true)
	if err != nil {
		return ""
	}
	return rm.hostOf(r)
}

// OfRemovedHost reports whether a removed member wrote c, or another certificate of its renewal chain,
// to its host. It reads this member's local state.
func (rm *Removals) OfRemovedHost(ctx context.Context, c policy.Certificate) bool {
	return rm.records.ofRemovedHost(ctx, c)
}

func (rs *records) ofRemovedHost(ctx context.Context, c policy.Certificate) bool {
	name, err := rs.chainName(ctx, c)
	if err != nil || name == "" {
		return false
	}
	found, _ := rs.chainRecords(ctx, name) // the member checks again within a minute
	for _, r := range found {
		if rs.wasRemoved(r.Member) {
			return true
		}
	}
	return false
}

// wasRemoved reports whether this cluster has removed the member with the given hexadecimal ID.
func (b *base) wasRemoved(member string) bool {
	return slices.ContainsFunc(b.o.Core.RemovedMembers(), func(id uint64) bool { return memberName(id) == member })
}

// cutOffHost ends the unrecorded admin certificates of a removed member's host. They can outlive all
// of the host's recorded certificates.
func (rm *Removals) cutOffHost(ctx context.Context, member uint64) error {
	admin := rm.own.roleCA(Roles()[policy.RoleAdmin])
	if admin == nil || !rm.o.Core.Removed(member) { // see previous_hosts.go
		return nil
	}
	_, err := rm.revoker.revokeAll(ctx, rm.o.System, admin, RevokeRequest{CommonName: hostAdminName, Unrecorded: true, Host: memberName(member), Force: true}, reasonCeased)
	return err
}

// revokeRemovedAdmins revokes the admin certificates on the hosts of removed members, including
// their renewals. Previous members do not count as removed; see previous_hosts.go.
func (rm *Removals) revokeRemovedAdmins(ctx context.Context) error {
	ids := rm.o.Core.RemovedMembers()
	row, before, err := rm.spared(ctx)
	if err != nil || len(ids) == rm.handled && row == nil {
		return err
	}
	removed := map[string]bool{}
	for _, id := range ids {
		removed[memberName(id)] = true
	}
	for _, s := range before { // a restore clears the list of removed members
		removed[s.Member] = true
	}
	ending, others, err := rm.adminsOf(ctx, removed)
	if err != nil {
		return err
	}
	var spared []SparedAdmin
	for _, a := range ending {
		if !others {
			spared = append(spared, a.SparedAdmin)
		} else if _, err := rm.revoker.revokeAll(ctx, rm.o.System, a.issuer, RevokeRequest{Serial: a.Serial, Host: a.Member, Force: true}, reasonCeased); err != nil {
			return err
		}
	}
	switch {
	case slices.Equal(spared, before):
	case spared == nil:
		err = rm.remove(ctx, []*mvcc.KV{row})
	default:
		_, err = rm.commitJSON(ctx, rm.o.System, []byte(caspace.SparedAdminsRow), spared)
	}
	if err == nil {
		rm.handled = len(ids)
	}
	return err
}

// adminsOf returns one certificate for each admin renewal chain that has been on the host of one of
// the given members and still grants access. others is true if any other admin certificate is
// valid.
func (rm *Removals) adminsOf(ctx context.Context, members map[string]bool) (list []hostAdmin, others bool, err error) {
	current := rm.own.roleCA(Roles()[policy.RoleAdmin])
	if current == nil {
		return nil, false, nil
	}
	issuers, err := rm.directory.revocable(ctx, current)
	if err != nil {
		return nil, false, err
	}
	type usable struct {
		hostAdmin
		chain    string
		recorded bool
	}
	var all []usable
	hostOf := map[string]string{} // maps a renewal chain to the member on whose host it has been
	for _, n := range issuers {
		issuer := certs.KeyDigest(n.Certificate())
		err = errors.Join(err, rm.records.eachIssued(ctx, issuer, func(serial string, r *issuedRecord) (bool, error) {
			chain := renewalChainOf(policy.Certificate{Issuer: issuer, Serial: serial}, r)
			if members[rm.hostOf(r)] {
				hostOf[chain] = r.Member
			}
			if rm.o.Now().After(r.NotAfter) { // an expired admin certificate is never renewed
				return true, nil
			}
			old, err := rm.records.revocation(ctx, issuer, serial)
			if err == nil && old == nil {
				all = append(all, usable{hostAdmin{n, SparedAdmin{Serial: serial}}, chain, r.via() != viaUnrecorded})
			}
			return true, err
		}))
	}
	listed := map[string]bool{}
	for _, u := range all {
		u.Member = hostOf[u.chain]
		if u.Member == "" {
			others = others || u.recorded && !u.issuer.keyless // a certificate from a retired issuer can only be used for renewal
		} else if !listed[u.chain] {
			listed[u.chain], list = true, append(list, u.hostAdmin)
		}
	}
	return list, others, err
}

// Count returns the number of members that have been removed.
func (rm *Removals) Count() int { return len(rm.o.Core.RemovedMembers()) }
