package core

import (
	"errors"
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
	_, err := m.MakeReadOnly(m.ctx, policy.NewSystem("test"), testCluster+1, "")
	want(t, err, ErrOtherCluster)
	must(t, put())
	_, err = m.MakeReadOnly(m.ctx, policy.NewSystem("test"), testCluster, "")
	must(t, err)
	if put() == nil {
		t.Error("a read-only cluster accepts a write")
	}
	_, err = m.MakeWritable(m.ctx, policy.NewSystem("test"), testCluster+1, *m.AppliedReadOnly())
	want(t, err, ErrOtherCluster)
	if put() == nil {
		t.Error("writable again, though another cluster was meant")
	}
	_, err = m.MakeWritable(m.ctx, policy.NewSystem("test"), 0, *m.AppliedReadOnly())
	must(t, err)
	must(t, put())
}

func TestGuardedChangeDoesNotUndoFailover(t *testing.T) {
	t.Parallel()
	for _, level := range []uint32{state.GuardedWritableLevel - 1, state.GuardedWritableLevel} {
		m := startFounded(t, testMember, founding{[]state.Member{{ID: testMember, PeerURLs: []string{"http://a:1"}}}, level}, nil)
		who := policy.NewSystem("test")
		var observed []state.ReadOnly
		for _, successor := range []string{"", "b", "b"} {
			_, err := m.MakeReadOnly(m.ctx, who, 0, successor)
			must(t, err)
			observed = append(observed, *m.AppliedReadOnly())
		}
		_, err := m.MakeWritable(m.ctx, who, 0, state.ReadOnly{Successor: "a", Index: observed[2].Index})
		want(t, err, ErrAlreadyFailedOver)
		for i, refusal := range []error{ErrAlreadyFailedOver, ErrRequestedAgain, nil} {
			if _, err := m.MakeWritable(m.ctx, who, 0, observed[i]); !errors.Is(err, refusal) || m.FailedOver() != (refusal != nil) {
				t.Errorf("level %d, request %d: got error %v and state %+v, want error %v", level, i, err, m.AppliedReadOnly(), refusal)
			}
		}
	}
}
