package authority

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// A removed member still has the join secret and may still be listed, so it would join again at
// once. This file records the names that the join secret does not admit.

func deniedMemberKey(name string) []byte { return []byte(caspace.DeniedMemberRows + name) }

// HasJoinSecret reports whether the cluster has ever had a join secret. It reads this member's
// local state.
func (b *base) HasJoinSecret(ctx context.Context) (bool, error) {
	page, err := b.space.Range(ctx, mvcc.Query{Span: caspace.Prefix(caspace.JoinSecretRows), Limit: 1, NoCount: true}, true)
	return len(page.KVs) > 0, err
}

// deniedMemberRows returns the rows that keep out the members with the given IDs, or nothing if the
// cluster has no join secret.
func (b *base) deniedMemberRows(ctx context.Context, who policy.Principal, ids ...string) ([]*state.Put, error) {
	if len(ids) == 0 || who.Kind() == policy.System {
		return nil, nil
	}
	if has, err := b.HasJoinSecret(ctx); err != nil || !has {
		return nil, err
	}
	members, err := b.o.Core.Membership.Members(ctx, b.o.System, true)
	if err != nil {
		return nil, err
	}
	rows := map[string]*state.Put{}
	for _, m := range members {
		if !slices.Contains(ids, memberName(m.ID)) {
			continue
		}
		k := pkitypes.DeniedMember{Member: memberName(m.ID), PeerURLs: m.PeerURLs, At: b.now(), By: who.String()}
		if next, ok := successorOf(members, m.ID); ok { // it has taken over the address
			k.PeerURLs = next.PeerURLs
		}
		if k.Name, err = b.nameOfMember(ctx, m); err != nil {
			return nil, err
		}
		if rows[k.Name], err = putJSON(deniedMemberKey(k.Name), k); err != nil {
			return nil, err
		}
	}
	return slices.Collect(maps.Values(rows)), nil
}

// nameOfMember returns the name of m. If m has not started, it returns the name in its certificates,
// or else its ID.
func (b *base) nameOfMember(ctx context.Context, m state.Member) (string, error) {
	r := issuedRecord{Subject: m.Name}
	err := b.space.Scan(ctx, heldBySpan(m.ID), true, func(kv *mvcc.KV) (err error) {
		if c, _, ok := parseHeldBy(kv.Key); ok && r.Subject == "" {
			_, err = b.space.Load(ctx, issuedKey(c.Issuer, c.Serial), true, &r)
		}
		return err
	})
	return cmp.Or(r.Subject, memberName(m.ID)), err
}

// evictedMembers returns the IDs of the members whose peer certificates are among targets.
func evictedMembers(n *CA, targets []revocationTarget, reason int) (ids []string) {
	for _, v := range targets {
		if n.role == policy.RoleMember && v.record.Profile == profilePeer && v.existing == nil && reason != reasonSuperseded {
			ids = append(ids, v.record.Member)
		}
	}
	return ids
}

// DenyMember records that who is about to remove a member, and removes a replacement that has already
// been admitted. It implements core.Membership.BeforeRemoval.
func (j *Joining) DenyMember(ctx context.Context, who policy.Principal, member uint64) error {
	if who.Kind() == policy.System {
		return j.reviewRemovals(ctx, memberName(member))
	}
	rows, err := j.deniedMemberRows(ctx, who, memberName(member))
	if err != nil || len(rows) == 0 {
		return err
	}
	if err := committed(j.commit(ctx, who, nil, rows...)); err != nil {
		return err
	}
	members, err := j.o.Core.Membership.Members(ctx, j.o.System, true) // bind rejects a later replacement
	if next, ok := successorOf(members, member); ok {
		_, err = j.o.Core.Membership.MemberRemove(ctx, j.o.System, next.ID)
	}
	return err
}

// successorOf returns the learner that was added to replace the member id.
func successorOf(members []state.Member, id uint64) (state.Member, bool) {
	for _, next := range members {
		replaced := func(m state.Member) bool {
			return m.ID == id && slices.Contains(m.PeerURLs, state.SuccessorURL(next.ID))
		}
		if next.Learner && slices.ContainsFunc(members, replaced) {
			return next, true
		}
	}
	return state.Member{}, false
}

// DeniedMembers lists the members that an admin has removed and not readmitted. It reads this member's
// local state.
func (j *Joining) DeniedMembers(ctx context.Context) (list []pkitypes.DeniedMember, err error) {
	err = j.space.Scan(ctx, caspace.Prefix(caspace.DeniedMemberRows), true, caspace.JSON(func(_ *mvcc.KV, k pkitypes.DeniedMember) error {
		list = append(list, k)
		return nil
	}))
	return list, err
}

// Readmit lets the join secret admit a name again, and reports whether the name was kept out.
func (j *Joining) Readmit(ctx context.Context, who policy.Principal, name string) (bool, error) {
	if err := j.Administer(who, policy.JoinManage, "member readmit", fmt.Sprintf("%.255s", name)); err != nil {
		return false, err
	}
	if err := j.reviewRemovals(ctx); err != nil { // a later review would undo the readmission
		return false, err
	}
	kv, err := j.space.Get(ctx, deniedMemberKey(name), false)
	if err != nil || kv == nil {
		return false, err
	}
	if err := j.checkNotRevoked(ctx, who, "member readmit"); err != nil {
		return false, err
	}
	return j.Transact(ctx, nil, []state.Op{caspace.Delete(kv.Key)})
}
