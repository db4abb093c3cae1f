package authority

import (
	"cmp"
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// deniedMemberLevel is the feature level from which every member calls DenyMember.
const deniedMemberLevel = state.AgentLevel

// removalReview is the row that records the progress of reviewRemovals.
type removalReview struct {
	Members  []string `json:"members,omitempty"`
	Complete bool     `json:"complete,omitempty"` // DenyMember records all later removals
}

// reviewRemovals keeps out the members that were removed before the first join secret, or through a
// member of an earlier release. Nothing shows who removed them, so an admin is assumed, unless the
// name is in use again. automatic lists members that the cluster itself is about to remove.
func (j *Joining) reviewRemovals(ctx context.Context, automatic ...string) error {
	if has, err := j.HasJoinSecret(ctx); err != nil || !has {
		return err
	}
	for {
		var r removalReview
		revision, err := j.space.Load(ctx, []byte(caspace.RemovalReviewRow), true, &r)
		if err != nil || r.Complete {
			return err
		}
		r.Complete = j.requireLevel(ctx, deniedMemberLevel) == nil // read before the removals
		var pending []string
		for _, id := range j.o.Core.RemovedMembers() {
			if !slices.Contains(r.Members, memberName(id)) {
				pending = append(pending, memberName(id))
			}
		}
		if !r.Complete && len(pending)+len(automatic) == 0 {
			return nil
		}
		rows, err := j.unrecordedRows(ctx, pending)
		if err != nil {
			return err
		}
		r.Members = slices.Concat(r.Members, pending, automatic)
		if done, err := j.update(ctx, j.o.System, []byte(caspace.RemovalReviewRow), revision, r, rows...); err != nil || done {
			return err
		}
	}
}

// unrecordedRows returns the missing rows that keep out the removed members with the given IDs.
// Only the records of their certificates still have their names.
func (j *Joining) unrecordedRows(ctx context.Context, ids []string) (rows []*state.Put, err error) {
	if len(ids) == 0 {
		return nil, nil
	}
	members, err1 := j.o.Core.Membership.Members(ctx, j.o.System, true)
	recorded, err2 := j.DeniedMembers(ctx)
	if err := cmp.Or(err1, err2); err != nil {
		return nil, err
	}
	settled := map[string]bool{}
	for _, k := range recorded {
		settled[k.Name] = true
	}
	for _, m := range members {
		name, err := j.nameOfMember(ctx, m)
		if err != nil {
			return nil, err
		}
		settled[name] = true
	}
	trusted := j.own.Trusted()
	if trusted.Signs.Root == nil {
		return nil, pkitypes.ErrNoAuthority
	}
	for _, g := range trusted.generations() {
		span := issuedSpan(certs.KeyDigest(g.Issuers[policy.RoleMember]), "")
		if err := j.space.Scan(ctx, span, true, caspace.JSON(func(_ *mvcc.KV, r issuedRecord) error {
			if r.Profile != profilePeer || settled[r.Subject] || !slices.Contains(ids, r.Member) {
				return nil
			}
			row, err := putJSON(deniedMemberKey(r.Subject), pkitypes.DeniedMember{Name: r.Subject, Member: r.Member, PeerURLs: []string{}, At: j.now(), By: "unknown"})
			rows, settled[r.Subject] = append(rows, row), true
			return err
		})); err != nil {
			return nil, err
		}
	}
	return rows, nil
}
