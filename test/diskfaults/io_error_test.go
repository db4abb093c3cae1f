package diskfaults

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

var errIO = errors.New("input/output error")

// The outcomes of a failed operation.
const (
	notReached  = "the run ended before the operation"
	startFailed = "the start failed"
	failedLate  = "the member was already stopping"
	exited      = "the member exited"
	continued   = "the member continued"
)

// A single member runs several times. Each run is repeated on copies of its disk, with its first
// operation failing, then its second, and so on. The next start must need no help.
func TestIOErrorLosesNoWrite(t *testing.T) {
	testkit.Slow(t)
	s := newSweep(t)
	goal, step := sample.Pick[int64](600, 5000), sample.Pick[int64](5, 1)

	var c *cluster
	for run, operations := 0, int64(0); operations < goal; run++ {
		if run%5 == 0 {
			c = newCluster(t, 1) // Each start leaves files behind.
		}
		m := c.members[0]
		before, known := m.Disk.Clone(), c.ledger.Clone()

		undisturbed := new(ioError)
		m.Disk = before.Clone()
		m.Disk.OnOp(undisturbed.hook)
		c.startAndExercise()
		m.Stop()
		wantLargeValueFiles(t, filesWritten(t, m.Disk))
		length := undisturbed.seen.Load()
		operations += length

		concurrently(sample.Pick(3, 6), every(step, length), func(n int64) {
			s.run(fmt.Sprintf("run-%d-operation-%d", run, n), func(t *testing.T) {
				s.failOneOperation(t, m.Twin(t, before.Clone()), known.Clone(), n)
			})
		})
	}
	record.Figure(s, "io-error", "No write was lost in %d I/O errors on a single member.", s.total(startFailed, failedLate, exited, continued))
}

// An operation fails on one of three members under load, during or after its start.
func TestClusterContinuesAfterIOErrorOfOneMember(t *testing.T) {
	testkit.Slow(t)
	s := newSweep(t)
	operations := every(sample.Pick[int64](29, 1), 700)

	var longest time.Duration
	done, acknowledged := s.onClusters(3, len(operations), func(c *cluster, rounds []int) {
		c.start()
		for _, round := range rounds {
			longest = max(longest, s.failOneMember(c, round, operations[round]))
			c.verify(round)
		}
	})
	record.Figure(s, "io-error", "In %d errors on one of three members, none of %d writes was lost, and the other members accepted writes within %.1f s.",
		done, acknowledged, longest.Seconds())
}

// ioError fails the n-th operation of a disk. The zero value only counts operations.
type ioError struct {
	n          int64
	done       float64 // see inprocess.Fault
	persistent bool    // later operations on the same file fail too
	losesPower bool    // before the next start

	seen  atomic.Int64
	fills zeroFills
	hit   atomic.Pointer[hit]
}

// hit is the operation that a fault has met.
type hit struct {
	kind inprocess.OpKind
	path string
	at   time.Time
}

func newHit(op inprocess.Op) *hit { return &hit{op.Kind, op.Path, time.Now()} }

func (h *hit) String() string { return fmt.Sprintf("%s of %s", h.kind, h.path) }

// newIOError varies the failure with n and the seed.
func newIOError(n int64) *ioError {
	variant := n + sample.Seed()
	return &ioError{n: n, done: []float64{0, 0, 1, 0.5}[variant%4], persistent: variant%3 == 0, losesPower: variant%2 == 1}
}

func (e *ioError) hook(op inprocess.Op) *inprocess.Fault {
	if e.fills.skip(op) {
		return nil
	}
	if e.seen.Add(1) == e.n {
		e.hit.Store(newHit(op))
		return &inprocess.Fault{Err: errIO, Done: e.done}
	}
	if h := e.hit.Load(); e.persistent && h != nil && h.path == op.Path {
		return &inprocess.Fault{Err: errIO}
	}
	return nil
}

// survivable reports whether a member may continue after the failure, because no promise rests on
// the operation.
func (h *hit) survivable() bool {
	switch h.kind {
	case inprocess.OpRead, inprocess.OpOpen, inprocess.OpOpenDir, inprocess.OpList, inprocess.OpStat,
		inprocess.OpUsage, inprocess.OpRemove, inprocess.OpRemoveAll:
		return true
	}
	class := classOf(h.path)
	return class == preparedSegment || class == auditSegment || class == lockFile
}

// failOneOperation exercises m while its n-th operation fails, and checks the next start.
func (s *sweep) failOneOperation(t *testing.T, m *inprocess.Member, ledger *testkit.Ledger, n int64) {
	defer m.Discard()
	e := newIOError(n)
	m.Disk.OnOp(e.hook)

	switch err := m.TryStart(); {
	case err != nil && e.hit.Load() == nil:
		t.Fatalf("the start fails without a fault: %s", inprocess.ErrorText(err))
	case errors.Is(err, inprocess.ErrNotReady):
		t.Fatalf("after a failed %s, the member neither serves nor exits", e.hit.Load())
	case err != nil:
		s.count(startFailed, classOf(e.hit.Load().path))
	default:
		_ = exercise(m, newWriter(ledger, newRand(t))) // The fault may fail any request.
		if h := e.hit.Load(); h != nil {
			s.wantExitUnlessSurvivable(m, h)
			break
		}

		err := m.TryStop()
		if e.hit.Load() == nil {
			testkit.Check(t, err)
			s.count(notReached, "")
			return
		}
		s.count(failedLate, classOf(e.hit.Load().path))
	}

	m.Abandon()
	e.restart(m)
	got, _, err := readAll(m.Client())
	if err == nil {
		err = ledger.Settle(got)
	}
	if err != nil {
		t.Errorf("after a failed %s and a restart: %v", e.hit.Load(), err)
	}
}

// failOneMember fails the n-th operation of a member under load, and restarts the member. It returns
// how long the cluster took for its next writes.
func (s *sweep) failOneMember(c *cluster, round int, n int64) (stall time.Duration) {
	victim, cl := c.members[round%3], c.dial()
	defer cl.Close()
	if round%10 == 9 {
		c.trim(cl, 300)
	}

	e := newIOError(n)
	if c.rng.IntN(2) == 0 {
		victim.Disk.OnOp(e.hook)
	} else {
		victim.Kill()
		victim.Disk = victim.Disk.Reopen()
		victim.Disk.OnOp(e.hook)
		if victim.TryLaunch() != nil {
			s.count(startFailed, "")
		}
	}

	stop := c.load(cl, 4)
	testkit.Until(c.t, fmt.Sprintf("round %d reaches operation %d", round, n), func() bool { return e.hit.Load() != nil })
	failed := time.Now()
	c.awaitWrites(5)
	stall = time.Since(failed)
	stop()

	if victim.Node != nil {
		s.wantExitUnlessSurvivable(victim, e.hit.Load())
	}
	victim.Kill()
	e.restart(victim)
	return stall
}

// wantExitUnlessSurvivable judges a member that was running when an operation failed.
func (s *sweep) wantExitUnlessSurvivable(m *inprocess.Member, h *hit) {
	const exitTime = 500 * time.Millisecond
	select {
	case <-m.Node.Stopping():
	case <-time.After(time.Until(h.at.Add(exitTime))):
	}

	select {
	case <-m.Node.Stopping():
		s.count(exited, classOf(h.path))
	default:
		s.count(continued, fmt.Sprintf("%s of %s", h.kind, classOf(h.path)))
		if !h.survivable() {
			m.T.Errorf("%s continues after a failed %s, want it to exit", m.Config.Name, h)
		}
	}
}

// restart requires that a stopped member starts on all data that it wrote, or on the synced data.
func (e *ioError) restart(m *inprocess.Member) {
	m.T.Helper()
	m.Disk = m.Disk.Reopen()
	if e.losesPower {
		previous := m.Disk
		m.Disk = previous.AfterPowerLoss(0, nil)
		previous.Erase()
	}

	if err := m.TryStart(); err != nil {
		m.T.Fatalf("after a failed %s, %s does not start: %s", e.hit.Load(), m.Config.Name, inprocess.ErrorText(err))
	}
}
