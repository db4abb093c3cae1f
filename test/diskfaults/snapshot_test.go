package diskfaults

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// The steps of "Receiving a snapshot" in docs/formats/raft-log.md that use the receiver's disk, with
// their numbers there, and the transfer.
const (
	stepTransfer = "transfer"
	stepBuild    = "1 build the state"
	stepSync     = "2 sync the directory"
	stepMarker   = "5 switch the marker"
	stepLog      = "6 reset the log"
	stepRemove   = "8 remove the previous state"
)

// The kinds of interruptions.
const (
	streamCut = "the stream was cut"
	powerLost = "the power was lost"
	ioFailed  = "an operation failed"
	diskFull  = "the disk became full"
)

const installedMessage = "installed a snapshot"

// A member that needs a snapshot is interrupted in each step of the installation. It then catches up,
// after a restart if its disk was affected.
func TestMemberCatchesUpAfterInterruptedSnapshot(t *testing.T) {
	testkit.Slow(t)
	s := newSweep(t)
	lengths := measureInstallation(t)

	var plan []interruption
	for i := range sample.Pick(3, 50) {
		for _, step := range slices.Sorted(maps.Keys(lengths)) {
			plan = append(plan, interruption{kind: []string{powerLost, ioFailed, diskFull}[i%3], step: step})
		}
		plan = append(plan, interruption{kind: streamCut, step: stepTransfer})
	}
	lengths[stepTransfer] = 60_000

	s.onClusters(3, len(plan), func(c *cluster, rounds []int) {
		c.start()
		for _, round := range rounds {
			x := plan[round]
			x.n = 1 + c.rng.Int64N(lengths[x.step])
			if c.interrupt(c.members[round%3], x) {
				s.count(x.kind, x.step)
			}
			c.verify(round)
		}
	})
	record.Figure(s, "snapshot-installation", "The member caught up after all %d interruptions.", s.total(streamCut, powerLost, ioFailed, diskFull))
}

// interruption happens at the n-th operation of a step, or at the n-th byte of the transfer.
type interruption struct {
	kind, step string
	n          int64
}

// measureInstallation returns the number of operations in each step of an undisturbed installation.
func measureInstallation(t *testing.T) map[string]int64 {
	c := newCluster(t, 3)
	defer c.discard()
	c.start()
	m := c.members[0]
	c.leaveBehind(m)

	in := newInstallation(m)
	m.Disk.OnOp(func(op inprocess.Op) *inprocess.Fault {
		in.advance(op)
		return nil
	})
	m.Launch()
	m.AwaitReady()
	m.AwaitLog(installedMessage)
	c.verify(0)

	in.mu.Lock()
	defer in.mu.Unlock()
	if len(in.operations) != 5 {
		t.Fatalf("an installation has the operations %v, want five steps", in.operations)
	}
	return maps.Clone(in.operations)
}

// leaveBehind stops the victim, and writes until it needs a snapshot.
func (c *cluster) leaveBehind(victim *inprocess.Member) {
	victim.Kill()
	victim.Disk = victim.Disk.Reopen()
	others := slices.DeleteFunc(slices.Clone(c.members), func(m *inprocess.Member) bool { return m == victim })
	cl := inprocess.Dial(c.t, others...)
	defer cl.Close()

	// Many writers would share entries, and the log is trimmed by its number of entries.
	stop := c.load(cl, 4)
	defer stop()
	c.awaitWrites(260)
}

// interrupt disturbs an installation, and waits until the victim is ready. It reports false if the
// step had fewer operations this time.
func (c *cluster) interrupt(victim *inprocess.Member, x interruption) bool {
	c.leaveBehind(victim)
	var met atomic.Pointer[hit]
	if x.kind == streamCut {
		victim.Relay.CutAfter(x.n)
	} else {
		victim.Disk.OnOp(x.hook(newInstallation(victim), &met))
	}

	err := victim.TryLaunch()
	if err == nil {
		awaitInterruption(victim, &met)
	}
	if victim.Log.Contains("panic") {
		c.t.Errorf("%v: %s has panicked", x, victim.Config.Name)
	}

	if x.kind == streamCut {
		testkit.Check(c.t, err)
		victim.Relay.Heal()
		victim.AwaitReady()
		return true
	}

	victim.Kill()
	victim.Disk = victim.Disk.Reopen()
	if x.kind == powerLost {
		victim.Disk = victim.Disk.AfterPowerLoss(oneOf(c.rng, 0, 0, 40, 80), fork(c.rng))
	}
	if err := victim.TryStart(); err != nil {
		c.t.Fatalf("%v, at %v: %s does not start: %s", x, met.Load(), victim.Config.Name, inprocess.ErrorText(err))
	}
	return met.Load() != nil
}

// hook injects the interruption into a disk, and stores the operation that it meets.
func (x interruption) hook(in *installation, met *atomic.Pointer[hit]) func(inprocess.Op) *inprocess.Fault {
	return func(op inprocess.Op) *inprocess.Fault {
		if x.kind == powerLost && met.Load() != nil {
			return &inprocess.Fault{Err: inprocess.ErrPowerOff}
		}

		step, n := in.advance(op)
		now := step == x.step && n == x.n
		if now {
			met.Store(newHit(op))
		}
		switch {
		case x.kind == ioFailed && now:
			return &inprocess.Fault{Err: errIO}
		case x.kind == diskFull && met.Load() != nil && (allocates(op) || syncs(op)):
			return &inprocess.Fault{Err: syscall.ENOSPC}
		}
		return nil
	}
}

// awaitInterruption waits until the member has exited, has had a moment to react to the interruption,
// or has finished the installation without it.
func awaitInterruption(m *inprocess.Member, met *atomic.Pointer[hit]) {
	const reaction, cleanup = 150 * time.Millisecond, 200 * time.Millisecond
	var installed time.Time

	// A member that neither installs a snapshot nor exits fails the checks that follow.
	_ = testkit.Poll(m.T.Context(), 10*time.Second, func() error {
		select {
		case <-m.Node.Stopping():
			return nil
		default:
		}
		if installed.IsZero() && m.Log.Contains(installedMessage) {
			installed = time.Now()
		}

		h := met.Load()
		if h != nil && time.Since(h.at) > reaction || h == nil && !installed.IsZero() && time.Since(installed) > cleanup {
			return nil
		}
		return fmt.Errorf("%s is installing a snapshot", m.Config.Name)
	})
}

// installation assigns a member's disk operations to steps. It begins with the first operation on a
// new state directory.
type installation struct {
	previous string // the name of the state directory that is replaced
	fills    zeroFills

	mu         sync.Mutex
	begun      bool
	built      bool // an operation has reached the marker
	operations map[string]int64
}

func newInstallation(m *inprocess.Member) *installation {
	m.T.Helper()
	names, err := m.Disk.Mem.List(dataDir)
	testkit.Check(m.T, err)
	states := slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, "state-") })
	if len(states) != 1 {
		m.T.Fatalf("%s has the states %v, want one", m.Config.Name, states)
	}
	return &installation{previous: states[0], operations: map[string]int64{}}
}

// advance returns the step of an operation and its number in that step, or the empty string.
func (in *installation) advance(op inprocess.Op) (step string, n int64) {
	if in.fills.skip(op) {
		return "", 0
	}
	dir, base := path.Base(path.Dir(op.Path)), path.Base(op.Path)
	state := ""
	if strings.HasPrefix(base, "state-") {
		state = base
	} else if strings.HasPrefix(dir, "state-") {
		state = dir
	}
	isNew := state != "" && state != in.previous

	in.mu.Lock()
	defer in.mu.Unlock()
	if isNew && op.Kind != inprocess.OpRemoveAll { // A removal only clears the way.
		in.begun = true
	}
	switch {
	case !in.begun:
		return "", 0
	case strings.HasPrefix(base, "CURRENT"):
		in.built = true
		step = stepMarker
	case op.Kind == inprocess.OpRemoveAll && state == in.previous:
		step = stepRemove
	case isNew:
		step = stepBuild
	case in.built && (dir == "log" || base == "log"):
		step = stepLog
	case op.Kind == inprocess.OpSyncDir && state == "" && in.built:
		step = stepMarker
	case op.Kind == inprocess.OpSyncDir && state == "":
		step = stepSync
	default:
		return "", 0
	}

	in.operations[step]++
	return step, in.operations[step]
}
