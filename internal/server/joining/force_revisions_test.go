package joining_test

import (
	"os"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/store/state"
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

func featureLevel(t *testing.T, m *inprocess.Member) (level uint32) {
	t.Helper()
	testkit.Check(t, m.Node.Core.Examine(func(machine *state.Machine) error {
		level = machine.FeatureLevel()
		return nil
	}))
	return level
}

func TestForceFinishesAnUpgradeToMoveTheRevision(t *testing.T) {
	t.Parallel()
	// Like a member of an earlier release, a member that never starts keeps the level from rising.
	members := inprocess.NewEtcd(t, 3)
	survivor, other := members[0], members[1]
	survivor.Launch()
	other.Start()
	survivor.AwaitReady()
	inprocess.Put(t, survivor.Client(), "k", "kept")
	if level := featureLevel(t, survivor); level >= state.AdvanceLevel {
		t.Fatalf("the feature level is already %d", level)
	}
	other.Stop()
	survivor.Stop()

	survivor.Config.Bootstrap.ForceNewCluster = true
	survivor.Start()
	first, err := survivor.Client().Put(inprocess.Context(t), "after", "v")
	testkit.Check(t, err)
	if level := featureLevel(t, survivor); level < state.AdvanceLevel || first.Header.Revision < 1e9 {
		t.Fatalf("level %d at revision %d, want level %d after a jump", level, first.Header.Revision, state.AdvanceLevel)
	}

	// A crash before the outcome is stored repeats the recovery, on a state that may lack the new level.
	survivor.Stop()
	testkit.Check(t, os.Remove(filepath.Join(survivor.Config.DataDir, layout.Sealed, layout.Forced)))
	survivor.Start()
	inprocess.WantKey(t, survivor.Client(), "k", "kept")
	again, err := survivor.Client().Get(inprocess.Context(t), "after")
	testkit.Check(t, err)
	if len(again.Kvs) != 1 || again.Kvs[0].ModRevision != first.Header.Revision || again.Header.Revision <= first.Header.Revision {
		t.Errorf("got %v at revision %d, want the write of revision %d and another jump", again.Kvs, again.Header.Revision, first.Header.Revision)
	}
}
