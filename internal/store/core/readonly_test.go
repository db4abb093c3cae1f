package core

import (
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestReadOnlyOther: who means another cluster changes nothing here, though the address and the certificates may be the same.
func TestReadOnlyOther(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	put := func() error {
		_, err := m.Put(m.ctx, m.anon, &state.Put{Space: mvcc.SpaceEtcd, Key: []byte("k")})
		return err
	}
	_, err := m.SetReadOnly(m.ctx, policy.NewSystem("test"), testCluster+1, &state.SetReadOnly{On: true})
	want(t, err, ErrOtherCluster)
	must(t, put())
	_, err = m.SetReadOnly(m.ctx, policy.NewSystem("test"), testCluster, &state.SetReadOnly{On: true})
	must(t, err)
	if put() == nil {
		t.Error("a read-only cluster accepts a write")
	}
	_, err = m.SetReadOnly(m.ctx, policy.NewSystem("test"), testCluster+1, &state.SetReadOnly{})
	want(t, err, ErrOtherCluster)
	if put() == nil {
		t.Error("writable again, though another cluster was meant")
	}
	_, err = m.SetReadOnly(m.ctx, policy.NewSystem("test"), 0, &state.SetReadOnly{})
	must(t, err)
	must(t, put())
}

func TestGuardedChangeDoesNotUndoFailover(t *testing.T) {
	t.Parallel()
	for _, level := range []uint32{state.GuardedWritableLevel - 1, state.GuardedWritableLevel} {
		m := startFounded(t, testMember, founding{[]state.Member{{ID: testMember, PeerURLs: []string{"http://a:1"}}}, level}, nil)
		set := func(r state.SetReadOnly) error {
			_, err := m.SetReadOnly(m.ctx, policy.NewSystem("test"), 0, &r)
			return err
		}
		must(t, set(state.SetReadOnly{On: true, Successor: "b"}))
		for _, observed := range []string{"", "a"} {
			want(t, set(state.SetReadOnly{Guarded: true, Successor: observed}), ErrAlreadyFailedOver)
		}
		if !m.FailedOver() {
			t.Errorf("level %d: a refused change has undone the failover", level)
		}
		must(t, set(state.SetReadOnly{Guarded: true, Successor: "b"}))
		if m.FailedOver() {
			t.Errorf("level %d: the cluster is still read-only", level)
		}
	}
}
