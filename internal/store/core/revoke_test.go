package core

import (
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func (m *member) revoke(who policy.Principal, id int64) error {
	_, err := m.Leases.LeaseRevoke(m.ctx, who, id)
	return err
}

// TestRevokeNamesItsRevision: the answer to a revocation has the revision of the deletion, although a later write in the same entry has
// already created a newer revision.
func TestRevokeNamesItsRevision(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.grant(1, 60)
	m.putLease("leased", 1)
	m.loop.set(func() { m.loop.hold = true })
	var revoked, put int64
	revocation := later(t, func() (err error) {
		revoked, err = m.Leases.LeaseRevoke(m.ctx, m.anon, 1)
		return err
	})
	testkit.Until(t, "the revocation is queued", func() bool { return m.proposals.waitingNow() == 1 })
	write := later(t, func() error {
		res, err := m.Put(m.ctx, m.anon, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("other")})
		if err == nil {
			put = res.Revision
		}
		return err
	})
	testkit.Until(t, "both are queued", func() bool { return m.proposals.waitingNow() == 2 })
	m.loop.release()
	must(t, revocation())
	must(t, write())
	if revoked == 0 || revoked+1 != put {
		t.Errorf("revoked at %d, the put that followed it at %d", revoked, put)
	}
}
