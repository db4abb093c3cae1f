package diskfaults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// resumeTarget is the guaranteed time from freeing space to the next successful write.
const resumeTarget = 10 * time.Second

// The disk of a single member becomes full at each operation of a run in turn, without a reserve.
func TestFullDiskLosesNoWrite(t *testing.T) {
	testkit.Slow(t)
	s, c := newSweep(t), newCluster(t, 1)
	m := c.members[0]
	c.startAndExercise()
	m.Stop()
	before, known := m.Disk.Clone(), c.ledger.Clone()

	undisturbed := &shortage{n: math.MaxInt64, failsSyncs: true}
	m.Disk = before.Clone()
	m.Disk.OnOp(undisturbed.hook)
	c.startAndExercise()
	m.Stop()
	wantLargeValueFiles(t, filesWritten(t, m.Disk))

	var shortages []*shortage
	for _, n := range every(sample.Pick[int64](5, 1), undisturbed.seen.Load()) {
		shortages = append(shortages, &shortage{n: n}, &shortage{n: n, failsSyncs: true})
	}

	var mu sync.Mutex
	var slowest time.Duration
	concurrently(sample.Pick(3, 6), shortages, func(x *shortage) {
		s.run(fmt.Sprintf("operation-%d-syncs-%t", x.n, x.failsSyncs), func(t *testing.T) {
			took := s.fillDisk(t, m.Twin(t, before.Clone()), known.Clone(), x)
			mu.Lock()
			defer mu.Unlock()
			slowest = max(slowest, took)
		})
	})

	record.Target(s, "full-disk-no-reserve", slowest <= resumeTarget,
		"The disk became full in %d of %d attempts. The member exited or did not start in %d cases, and no write was lost. Writes resumed within %.1f s of freeing space, including the restart.",
		s.total(exited, continued), s.total(exited, continued, notReached), s.total(exited), slowest.Seconds())
}

// The free space of one member falls below the reserve. Puts are refused, but reads, deletions and
// compactions work, and puts resume when there is space again.
func TestReserveKeepsMemberServing(t *testing.T) {
	testkit.Slow(t)
	s := newSweep(t)
	for _, size := range []int{1, 3} {
		var slowestRefusal, slowestResume time.Duration
		done, _ := s.onClusters(size, sample.Pick(1, 25), func(c *cluster, rounds []int) {
			c.start()
			cl := c.dial()
			for _, round := range rounds {
				c.writeSome()
				d := c.members[round%size].Disk

				d.SetAvailable(100 << 20)
				filled := time.Now()
				c.awaitSpaceAlarm(cl)
				slowestRefusal = max(slowestRefusal, time.Since(filled))
				c.wantOnlyPutsRefused(cl)

				d.SetAvailable(64 << 30)
				freed := time.Now()
				testkit.Check(c.t, awaitPut(cl, c.ledger, freed))
				slowestResume = max(slowestResume, time.Since(freed))
			}
			c.verify(len(rounds))
		})
		record.Target(s, "full-disk", slowestResume <= resumeTarget, "In %s on a %d-member cluster, writes were rejected within %.2f s and resumed within %.1f s.",
			record.Count(done, "round"), size, slowestRefusal.Seconds(), slowestResume.Seconds())
	}
}

func allocates(op inprocess.Op) bool {
	switch op.Kind {
	case inprocess.OpCreate, inprocess.OpWrite, inprocess.OpMkdir, inprocess.OpPreallocate, inprocess.OpLink:
		return true
	}
	return false
}

func syncs(op inprocess.Op) bool {
	return op.Kind == inprocess.OpSync || op.Kind == inprocess.OpSyncDir
}

// shortage fails the operations that need space, from the n-th on, until it has ended.
type shortage struct {
	n          int64
	failsSyncs bool // as on a file system that allocates space late

	seen  atomic.Int64
	fills zeroFills
	ended atomic.Bool
}

func (x *shortage) hook(op inprocess.Op) *inprocess.Fault {
	needsSpace := allocates(op) || x.failsSyncs && syncs(op)
	if !needsSpace || x.ended.Load() || x.fills.skip(op) {
		return nil
	}
	if x.seen.Add(1) < x.n {
		return nil
	}
	return &inprocess.Fault{Err: syscall.ENOSPC}
}

// fillDisk exercises m during a shortage, and checks it when there is space again. It returns the time
// from freeing the space to the next write, including a restart.
func (s *sweep) fillDisk(t *testing.T, m *inprocess.Member, ledger *testkit.Ledger, x *shortage) (took time.Duration) {
	defer m.Discard()
	m.Disk.OnOp(x.hook)
	startErr := m.TryStart()
	if startErr == nil {
		_ = exercise(m, newWriter(ledger, newRand(t))) // The shortage may fail any request.
	}
	if x.seen.Load() < x.n {
		testkit.Check(t, startErr)
		s.count(notReached, "")
		return 0
	}

	survived := false
	if startErr == nil && !stopping(m) {
		x.ended.Store(true)
		took, survived = awaitRecovery(m, ledger)
	}
	freed := time.Now()
	if survived {
		s.count(continued, "")
	} else {
		s.count(exited, restartOnFullDisk(m, x.failsSyncs))
		freed = time.Now()
		m.Launch()
		m.AwaitReady()
	}

	cl := m.Client()
	testkit.Check(t, awaitPut(cl, ledger, freed))
	took += time.Since(freed)

	got, _, err := readAll(cl)
	testkit.Check(t, err)
	testkit.Check(t, ledger.Settle(got))
	m.Stop()
	if found := scrub(t, m.Disk, kekOf(m)); len(found) > 0 {
		t.Errorf("a scrub reports %v, want no findings", found)
	}
	return took
}

func stopping(m *inprocess.Member) bool {
	select {
	case <-m.Node.Stopping():
		return true
	default:
		return false
	}
}

// restartOnFullDisk starts a member without any free space, which must not corrupt anything. It leaves
// the member stopped on a disk with space, and returns what the start did.
func restartOnFullDisk(m *inprocess.Member, failsSyncs bool) string {
	m.Abandon()
	m.Disk = m.Disk.Reopen()
	m.Disk.OnOp((&shortage{n: 1, failsSyncs: failsSyncs}).hook)
	err := m.TryStart()

	m.Abandon()
	m.Disk = m.Disk.Reopen()
	if err != nil {
		return "then did not start without space"
	}
	return "then started without space"
}

// awaitRecovery reports how soon writes resume after space was freed, and whether the member continues.
// An earlier error can still make the member exit, so a write and a flush must complete first.
func awaitRecovery(m *inprocess.Member, ledger *testkit.Ledger) (took time.Duration, survived bool) {
	freed, cl := time.Now(), dialUntilExit(m)
	defer cl.Close()
	err := awaitPut(cl, ledger, freed)
	took = time.Since(freed)

	if err == nil {
		ctx, cancel := context.WithTimeout(cl.Ctx(), testkit.Patience)
		defer cancel()
		// The flush is denied until the audit log has recovered.
		err = testkit.Poll(ctx, testkit.Patience, func() error {
			_, err := cl.Defragment(ctx, cl.Endpoints()[0])
			return err
		})
	}
	if stopping(m) {
		return took, false
	}
	testkit.Check(m.T, err)
	return took, true
}

// awaitPut waits until a put succeeds, for up to 30 seconds after space was freed.
func awaitPut(cl *clientv3.Client, ledger *testkit.Ledger, freed time.Time) error {
	deadline := freed.Add(30 * time.Second)
	ctx, cancel := context.WithDeadline(cl.Ctx(), deadline)
	defer cancel()
	return testkit.Poll(ctx, time.Until(deadline), func() error {
		_, err := cl.Put(ctx, "probe", "y")
		if ledger.Wrote("probe", "y", err) != nil {
			return fmt.Errorf("a put fails although the disk has space: %w", err)
		}
		return nil
	})
}

func (c *cluster) awaitSpaceAlarm(cl *clientv3.Client) {
	c.t.Helper()
	testkit.Check(c.t, testkit.Poll(c.t.Context(), 20*time.Second, func() error {
		_, err := cl.Put(c.t.Context(), "probe", "x")
		if c.ledger.Wrote("probe", "x", err) == nil {
			return errors.New("a put succeeds, want a refusal because the disk is nearly full")
		}
		if !strings.Contains(err.Error(), "database space exceeded") {
			return testkit.Permanent(fmt.Errorf("got %w, want an error about space", err))
		}
		return nil
	}))
}

// wantOnlyPutsRefused requires that an admin can free space during the alarm.
func (c *cluster) wantOnlyPutsRefused(cl *clientv3.Client) {
	t, ctx := c.t, inprocess.Context(c.t)
	got, revision, err := readAll(cl)
	testkit.Check(t, err)

	delete(got, "probe")
	w := newWriter(c.ledger, c.rng)
	for _, key := range slices.Sorted(maps.Keys(got))[:min(5, len(got))] {
		testkit.Check(t, w.send(ctx, cl, clientv3.OpDelete(key)))
	}
	_, err = cl.Compact(ctx, revision, clientv3.WithCompactPhysical())
	testkit.Check(t, err)
	for _, endpoint := range cl.Endpoints() {
		_, err := cl.Defragment(ctx, endpoint)
		testkit.Check(t, err)
	}

	if _, err := cl.Put(ctx, "probe", "x"); err == nil {
		t.Fatal("a put succeeds during the alarm, want a refusal")
	}
}
