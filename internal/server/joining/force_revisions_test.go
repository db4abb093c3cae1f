package joining_test

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestWatchDoesNotResumeAtALostRevision(t *testing.T) {
	t.Parallel()
	members := inprocess.NewEtcd(t, 3)
	inprocess.Start(members...)
	survivor := members[2]
	inprocess.Put(t, survivor.Client(), "k", "kept")
	survivor.Stop()
	var lost *clientv3.PutResponse
	testkit.Until(t, "the other members accept a write", func() bool {
		var err error
		lost, err = members[0].Client().Put(inprocess.Context(t), "k", "lost")
		return err == nil
	})
	members[0].Stop()
	members[1].Stop()

	survivor.Config.Bootstrap.ForceNewCluster = true
	survivor.Start()
	inprocess.WantKey(t, survivor.Client(), "k", "kept")
	inprocess.Put(t, survivor.Client(), "k", "first")
	last, err := survivor.Client().Put(inprocess.Context(t), "k", "second")
	testkit.Check(t, err)

	resumed := <-survivor.Client().Watch(inprocess.Context(t), "k", clientv3.WithRev(lost.Header.Revision+1))
	if resumed.CompactRevision <= lost.Header.Revision {
		t.Errorf("the resumed watch got %+v, want a compaction error", resumed)
	}

	// The flag is still set, and the log is replayed.
	survivor.Stop()
	survivor.Start()
	now, err := survivor.Client().Get(inprocess.Context(t), "k")
	testkit.Check(t, err)
	if now.Header.Revision != last.Header.Revision {
		t.Errorf("the revision is %d after a restart, want %d", now.Header.Revision, last.Header.Revision)
	}
}

func TestForceMovesTheRevisionOfASoleMemberThatHasData(t *testing.T) {
	t.Parallel()
	sole := inprocess.NewEtcd(t, 1)[0]
	sole.Config.Bootstrap.ForceNewCluster = true
	sole.Start()
	first, err := sole.Client().Put(inprocess.Context(t), "k", "v")
	testkit.Check(t, err)
	if first.Header.Revision != 2 {
		t.Errorf("the first write to an empty member has revision %d, want 2", first.Header.Revision)
	}
	sole.Stop()

	// Its directory may now be an older copy.
	rearmForce(sole)
	sole.Start()
	now, err := sole.Client().Get(inprocess.Context(t), "k")
	testkit.Check(t, err)
	if len(now.Kvs) != 1 || now.Header.Revision < 1e9 {
		t.Errorf("got %v at revision %d, want the key after a jump", now.Kvs, now.Header.Revision)
	}
}
