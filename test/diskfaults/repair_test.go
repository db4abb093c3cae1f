package diskfaults

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// The outcomes of a bit flip in the state of one of three members.
const (
	repairedAtStart = "repaired at the start"
	repairedLive    = "repaired while the member ran"
	repairedLater   = "repaired at the next scrub" // The test restarts the member instead of waiting an hour.
	notDamaged      = "harmless: no scrub reports the file"
)

// repairTime is the limit for replacing a corrupt state.
const repairTime = time.Minute

// One bit flips in the state of one of three members, while it runs or is stopped. The member serves
// the acknowledged writes, and replaces its state without help.
func TestClusterRepairsCorruptState(t *testing.T) {
	testkit.Slow(t)
	s := newSweep(t)
	clusters, rounds := sample.Pick(3, 6), sample.Pick(12, 80)

	// The clusters spend much of their time waiting.
	concurrently(clusters, upTo(clusters), func(i int) {
		s.run(fmt.Sprint("cluster-", i), func(t *testing.T) {
			c := startScrubbingCluster(t)
			defer c.discard()
			for round := range rounds {
				c.writeSome()
				running := round/3%2 == 0
				s.count(c.damageState(c.members[round%3], running))
				if round%20 == 19 {
					c.verify(round)
				}
			}
			c.verify(rounds)
		})
	})

	repaired := s.total(repairedAtStart, repairedLive, repairedLater)
	record.Figure(s, "bit-flip", "In clusters, all %d corrupt states were repaired.", repaired)
}

// One bit flips in a table of each of three members, in different blocks. No member has an intact
// state, but together they have every row.
func TestClusterRepairsCorruptionOnEveryMember(t *testing.T) {
	testkit.Slow(t)
	const repaired = "repaired"
	s, c := newSweep(t), startScrubbingCluster(t)
	defer c.discard()

	for round := range sample.Pick(2, 60) {
		c.fillTables()
		var damaged []string
		for i, m := range c.members {
			m.Stop()
			damaged = append(damaged, c.damageTable(m, i))
		}

		c.start()
		for i, m := range c.members {
			if err := awaitRemoval(m, damaged[i], repairTime, nil); err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
			if m.Log.Contains("assembling a state") {
				s.count(repaired, "from several members")
			} else {
				s.count(repaired, "from one member")
			}
		}
		c.verify(round)
	}
	record.Figure(s, "corruption-everywhere", "All %d corrupt states were repaired. No corrupt data was served.", s.total(repaired))
}

func startScrubbingCluster(t *testing.T) *cluster {
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.Config.Seal.ScrubBytesPerSecond = 1 << 30
	}
	c.start()
	return c
}

// writeSome makes enough changes for a flush in every second round.
func (c *cluster) writeSome() {
	cl := c.dial()
	defer cl.Close()
	w := newWriter(c.ledger, c.rng)
	for range 30 {
		_ = w.write(c.t.Context(), cl) // A write may fail during an election, which the ledger records.
	}
	c.trim(cl, 900)
}

// fillTables spreads the rows of a table over many blocks. Larger values would go to blob files.
func (c *cluster) fillTables() {
	cl := c.dial()
	defer cl.Close()
	w := newWriter(c.ledger, c.rng)
	for i := range 800 {
		put := clientv3.OpPut(fmt.Sprintf("large/%05d", i), randomText(w.rng, storage.MaxInlineValue*4/5))
		testkit.Check(c.t, w.send(c.t.Context(), cl, put))
	}
}

// stateFiles lists the files of a member's state that have content.
func stateFiles(m *inprocess.Member) []file {
	return slices.DeleteFunc(filesBelow(m.T, m.Disk, dataDir), func(f file) bool {
		return !strings.Contains(f.path, "/state-") || f.used == 0
	})
}

// damageTable flips a bit in the rows of a stopped member's largest table, and returns its path. The
// regions 0, 1 and 2 lie in different blocks, and before the table's index.
func (c *cluster) damageTable(m *inprocess.Member, region int) string {
	tables := slices.DeleteFunc(stateFiles(m), func(f file) bool { return f.class != table })
	f := slices.MaxFunc(tables, func(a, b file) int { return cmp.Compare(a.size, b.size) })
	offset := f.size*int64(4+5*region)/20 + c.rng.Int64N(f.size/10)
	testkit.Check(c.t, flipBit(m.Disk, f.path, offset, c.rng.UintN(8)))
	return f.path
}

// damageState flips a bit in a member's state, and waits for the repair. It returns the outcome and
// the class of the file.
func (c *cluster) damageState(m *inprocess.Member, running bool) (outcome, class string) {
	if !running {
		m.Stop()
	}
	x := usedBit(stateFiles(m), c.rng)
	name, class := x.file.path, x.file.class
	err := flipBit(m.Disk, name, x.offset, x.bit)
	if running && errors.Is(err, os.ErrNotExist) {
		return notDamaged, class // The member has just removed the file.
	}
	testkit.Check(c.t, err)

	outcome = repairedAtStart
	if running {
		c.wantAllWrites(m)
		noticed := func() bool { return m.Log.Contains("this member's state is corrupt") }
		if awaitRemoval(m, name, 5*time.Second, noticed) == nil {
			return repairedLive, class
		}
		if err := m.TryStop(); err != nil {
			c.t.Errorf("%s: %s has exited: %s", x, m.Config.Name, inprocess.ErrorText(err))
		}
		outcome = repairedLater
	}

	reported := slices.Contains(scrub(c.t, m.Disk, kekOf(m)), name)
	m.Launch()
	m.AwaitReady()
	c.wantAllWrites(m)
	if !reported {
		return notDamaged, class
	}
	if err := awaitRemoval(m, name, repairTime, nil); err != nil {
		c.t.Fatalf("%s: %v", x, err)
	}
	return outcome, class
}

// awaitRemoval waits until a corrupt file is gone. If expected is not nil, it gives up as soon as that
// returns false.
func awaitRemoval(m *inprocess.Member, name string, limit time.Duration, expected func() bool) error {
	return testkit.Poll(m.T.Context(), limit, func() error {
		if _, err := m.Disk.Mem.Stat(name); errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if expected != nil && !expected() {
			return testkit.Permanent(errors.New("no repair has begun"))
		}
		return fmt.Errorf("%s still has the corrupt file %s", m.Config.Name, name)
	})
}

// wantAllWrites requires that m serves the acknowledged writes. It may refuse reads during a repair.
func (c *cluster) wantAllWrites(m *inprocess.Member) {
	c.t.Helper()
	cl := m.Client()
	defer cl.Close()
	var got map[string]string
	testkit.Eventually(c.t, m.Config.Name+" serves all keys", func() (err error) {
		got, _, err = readAll(cl)
		return err
	})
	if err := c.ledger.Settle(got); err != nil {
		c.t.Fatalf("%s: %v", m.Config.Name, err)
	}

	_, _, err := readAll(cl, clientv3.WithSerializable())
	testkit.Check(c.t, err)
}
