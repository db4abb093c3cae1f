package diskfaults

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// A whole cluster loses its power at a random disk operation, under load or while it starts. Data
// that was not synced is lost, completely or in part.
func TestPowerLossOfClusterLosesNoWrite(t *testing.T) {
	s := newSweep(t)
	for _, size := range []int{1, 3} {
		done, acknowledged := s.onClusters(size, pick(6/size, 25, 1000), func(c *cluster, rounds []int) {
			for _, round := range rounds {
				keep := oneOf(c.rng, 0, 0, 20, 50, 90)
				if c.rng.IntN(5) == 0 {
					c.losePowerDuringStart(keep)
				}
				c.start()
				c.verify(round)
				c.losePowerUnderLoad(round, keep)
			}
			c.start()
			c.verify(rounds[0] + len(rounds))
		})
		record.Figure(s, "power-loss", "None of %d writes was lost in %d power failures of a whole %d-member cluster.", acknowledged, done, size)
	}
}

// One or two of three members lose their power under load.
func TestPowerLossOfSomeMembersLosesNoWrite(t *testing.T) {
	s := newSweep(t)
	done, acknowledged := s.onClusters(3, pick(2, 25, 300), func(c *cluster, rounds []int) {
		c.start()
		for _, round := range rounds {
			c.losePowerOfSome(round)
			c.verify(round)
		}
	})
	record.Figure(s, "power-loss", "None of %d writes was lost in %d power failures of one or two of three members.", acknowledged, done)
}

// losePowerDuringStart copies the disks at a random operation of a start. The start continues on the
// previous disks, and must succeed.
func (c *cluster) losePowerDuringStart(keep int) {
	reached := c.operationsReached(150 * len(c.members))
	var err error
	started := make(chan struct{})
	go func() {
		defer close(started)
		err = c.tryStart()
	}()
	select {
	case <-reached:
	case <-started:
	}

	disks := disksOf(c.members)
	resume := inprocess.Pause(disks...)
	remains := c.remainsOf(disks, keep)
	resume()

	<-started
	testkit.Check(c.t, err)
	replaceDisks(c.members, remains)
}

func (c *cluster) losePowerUnderLoad(round, keep int) {
	cl := c.dial()
	defer cl.Close()
	c.ledger.Freeze(false)
	if round%7 == 0 {
		c.trim(cl, 300)
	}

	stop := c.load(cl, 6)
	defer stop()
	c.awaitOperations(round, 400*len(c.members))

	// The members continue on the previous disks, so their later answers do not count.
	c.cutPower(c.members, keep, func() { c.ledger.Freeze(true) })
}

func (c *cluster) losePowerOfSome(round int) {
	victims := slices.Clone(c.members)
	c.rng.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
	victims = victims[:1+c.rng.IntN(2)]

	cl := c.dial()
	defer cl.Close()
	if round%7 == 0 {
		c.trim(cl, 300)
	}
	stop := c.load(cl, 6)
	c.awaitOperations(round, 1000)

	// Every answer of the other members counts, so the victims must not store anything further.
	previous := disksOf(victims)
	c.cutPower(victims, oneOf(c.rng, 0, 0, 30, 70), func() {
		for _, d := range previous {
			d.OnOp(func(inprocess.Op) *inprocess.Fault { return &inprocess.Fault{Err: inprocess.ErrPowerOff} })
		}
	})
	if len(victims) == 1 {
		c.awaitWrites(5)
	}
	stop()

	for _, m := range victims {
		m.Launch()
	}
	for _, m := range c.members {
		m.AwaitReady()
	}
}

// cutPower holds the disks of the victims still, calls atCut, and leaves the victims stopped, with the
// synced data and keep percent of the rest.
func (c *cluster) cutPower(victims []*inprocess.Member, keep int, atCut func()) {
	disks := disksOf(victims)
	resume := inprocess.Pause(disks...)

	// A member that acknowledges a write before it is durable needs a moment to give itself away.
	<-time.After(3 * time.Millisecond)
	atCut()
	remains := c.remainsOf(disks, keep)
	resume()

	replaceDisks(victims, remains)
}

func disksOf(members []*inprocess.Member) (disks []*inprocess.Disk) {
	for _, m := range members {
		disks = append(disks, m.Disk)
	}
	return disks
}

func (c *cluster) remainsOf(disks []*inprocess.Disk, keep int) (remains []*inprocess.Disk) {
	for _, d := range disks {
		remains = append(remains, d.AfterPowerLoss(keep, fork(c.rng)))
	}
	return remains
}

func replaceDisks(members []*inprocess.Member, disks []*inprocess.Disk) {
	for i, m := range members {
		m.Kill()
		m.Disk.PowerOff()
		m.Disk.Erase()
		m.Disk = disks[i]
	}
}

// operationsReached returns a channel that is closed after a random number of disk operations in the
// cluster, up to limit.
func (c *cluster) operationsReached(limit int) <-chan struct{} {
	reached := make(chan struct{})
	var left atomic.Int64
	left.Store(1 + c.rng.Int64N(int64(limit)))
	for _, m := range c.members {
		m.Disk.OnOp(func(inprocess.Op) *inprocess.Fault {
			if left.Add(-1) == 0 {
				close(reached)
			}
			return nil
		})
	}
	return reached
}

func (c *cluster) awaitOperations(round, limit int) {
	select {
	case <-c.operationsReached(limit):
	case <-time.After(20 * time.Second):
		c.t.Errorf("round %d: the disks are idle under load", round)
	}
}
