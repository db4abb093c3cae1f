package scorecard

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// What may come of a bit that flips in the state of one member of three.
const (
	repairedAtStart = "repaired at start" // or by the scrub that follows it
	repairedLive    = "repaired while it ran"
	repairedLater   = "repaired at the next scrub" // nobody read it before; the test starts the member again instead of waiting for an hour
	notDamaged      = "harmless"                   // no scrub names the file: it counts no more, or the byte does not
)

// repairs counts what came of the flipped bits of several clusters.
type repairs struct {
	mu      sync.Mutex
	done    int
	counts  map[string]int
	classes map[string]map[string]int
}

func (r *repairs) add(class, what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.done++
	r.counts[what]++
	if r.classes[class] == nil {
		r.classes[class] = map[string]int{}
	}
	r.classes[class][what]++
}

// TestRepairs covers this case for a cluster: one bit flips in a file of the state of one of three members, which runs or does not. Nobody
// helps. The member serves what was acknowledged, and the damaged file goes with the state that it belonged to.
func TestRepairs(t *testing.T) {
	notInBrief(t)
	s, start := seed(t), time.Now()
	limit := start.Add(sample.Pick(time.Hour, repairTime(t)))
	clusters := sample.Pick(1, 6) // much of the time is spent on waiting
	rounds := sample.Pick(6, part(100_000)) / clusters
	r := &repairs{counts: map[string]int{}, classes: map[string]map[string]int{}}
	t.Run("clusters", func(t *testing.T) {
		for i := range clusters {
			t.Run(strconv.Itoa(i), func(t *testing.T) {
				t.Parallel()
				rng, l := newRand(s, 88+uint64(i)), newLedger()
				c := newCluster(t, 3, rng, func(o *config.Config) { o.Seal.ScrubBytesPerSecond = 1 << 30 })
				check(t, c.startAll())
				for round := 0; round < rounds && time.Now().Before(limit); round++ {
					check(t, c.fill(l, rng))
					r.add(c.members[round%3].damageAndRepair(t, l, rng, round/3%2 == 0))
					if round%20 == 19 {
						c.verify(l, round)
					}
				}
				c.verify(l, rounds)
			})
		}
	})
	for class, n := range r.classes {
		t.Logf("%-18s %v", class, n)
	}
	repaired := r.counts[repairedAtStart] + r.counts[repairedLive] + r.counts[repairedLater]
	t.Logf("outcomes: %v", r.counts)
	record.Figure(t, "bit-flip", "In clusters, %d of %d corrupt states were repaired.", repaired, r.done-r.counts[notDamaged])
}

// TestRepairsEverywhere covers this case: one bit flips in a table of each of three members, at different places. No member has a whole good
// state; together they have every row.
func TestRepairsEverywhere(t *testing.T) {
	notInBrief(t)
	rng, l := newRand(seed(t), 9), newLedger()
	c := newCluster(t, 3, rng, func(o *config.Config) { o.Seal.ScrubBytesPerSecond = 1 << 30 })
	check(t, c.startAll())
	rounds, start := sample.Pick(1, part(1000)), time.Now()
	limit, done, composed := start.Add(sample.Pick(time.Hour, repairTime(t))), 0, 0
	for ; done < rounds && time.Now().Before(limit); done++ {
		check(t, c.fillTables(l, rng))
		var damaged []string
		for i, m := range c.members {
			check(t, m.stop())
			damaged = append(damaged, m.flipTable(t, rng, i))
		}
		check(t, c.startAll())
		for i, m := range c.members {
			if !m.repairs(time.Minute, m.gone(damaged[i])) {
				t.Fatalf("round %d: %s of %s is not repaired\n%s", done, damaged[i], m.config.Name, c.logs())
			}
			composed += strings.Count(m.log.String(), "assembling a state")
		}
		c.verify(l, done)
	}
	t.Logf("%d states were assembled from several members", composed)
	record.Figure(t, "corruption-everywhere", "All %d corrupt states were repaired. No corrupt data was served.", done*len(c.members))
}

// fillTables writes so much that the rows of a table are in many blocks. Larger values would go
// to blob files.
func (c *cluster) fillTables(l *ledger, rng *rand.Rand) error {
	cl, err := dial(c.members...)
	if err != nil {
		return err
	}
	defer cl.Close()
	for i := range 800 {
		key, value := fmt.Sprintf("large/%05d", i), bytesOf(rng, storage.MaxInlineValue*2/5)
		acknowledge := l.Put(key, value)
		if _, err := cl.Put(c.t.Context(), key, value); err != nil {
			return err
		}
		acknowledge()
	}
	return nil
}

// flipTable flips a bit in the rows of the largest table of a member that does not run: not in what says where they are.
// Each part, from 0 to 2, is in other blocks.
func (m *testMember) flipTable(t *testing.T, rng *rand.Rand, part int) string {
	t.Helper()
	var f file
	for _, x := range m.stateFiles() {
		if x.class == "table" && x.size > f.size {
			f = x
		}
	}
	b, err := m.disk.mem.UnsafeGetFileDataBuffer(f.path)
	check(t, err)
	b[f.size*int64(4+5*part)/20+rng.Int64N(f.size/10)] ^= 1 << rng.UintN(8)
	return f.path
}

func (m *testMember) gone(path string) func() bool {
	return func() bool { _, err := m.disk.mem.Stat(path); return errors.Is(err, os.ErrNotExist) }
}

// repairTime is how long the full setting may take: SCORECARD_TIME, or ten minutes.
func repairTime(t *testing.T) time.Duration {
	v := os.Getenv("SCORECARD_TIME")
	if v == "" {
		return 10 * time.Minute
	}
	d, err := time.ParseDuration(v)
	check(t, err)
	return d
}

// fill writes some more, and has most of it in tables.
func (c *cluster) fill(l *ledger, rng *rand.Rand) error {
	cl, err := dial(c.members...)
	if err != nil {
		return err
	}
	defer cl.Close()
	w := l.writer(rng.Uint64())
	for range 30 {
		w.one(c.t.Context(), cl)
	}
	return l.trim(cl, 900)
}

// stateFiles lists the files of the member's state in which a bit can flip.
func (m *testMember) stateFiles() []file {
	return slices.DeleteFunc(filesBelow(m.disk.mem, m.config.DataDir), func(f file) bool { return !strings.Contains(f.path, "/state-") || f.used == 0 })
}

// damageAndRepair flips a bit in a member's state and waits until that is repaired. It returns the kind of file, and what came of it.
func (m *testMember) damageAndRepair(t *testing.T, l *ledger, rng *rand.Rand, running bool) (class, what string) {
	t.Helper()
	if !running {
		check(t, m.stop())
	}
	files := m.stateFiles()
	kind := files[rng.IntN(len(files))].class // kinds alike: tables are many
	files = slices.DeleteFunc(files, func(f file) bool { return f.class != kind })
	f := files[rng.IntN(len(files))]
	at, bit := rng.Int64N(f.used), rng.UintN(8)
	b, err := m.disk.mem.UnsafeGetFileDataBuffer(f.path)
	if errors.Is(err, os.ErrNotExist) {
		return kind, notDamaged // it went meanwhile
	}
	check(t, err)
	b[at] ^= 1 << bit
	gone := m.gone(f.path)
	what = repairedAtStart
	if running {
		m.readsRight(t, l)
		if m.repairs(5*time.Second, gone) {
			return kind, repairedLive
		}
		if err := m.stop(); err != nil {
			t.Errorf("%s at %d, bit %d: it ended: %s", f.path, at, bit, text(err))
		}
		what = repairedLater
	}
	if !m.named(t, f.path) {
		m.mustStart()
		m.readsRight(t, l)
		return kind, notDamaged
	}
	m.mustStart()
	m.readsRight(t, l)
	if !m.repairs(time.Minute, gone) {
		t.Fatalf("%s at %d of %d, bit %d: not repaired\n%s", f.path, at, f.size, bit, m.c.logs())
	}
	return kind, what
}

// repairs waits until the damaged file is gone, if the member has begun to replace its state.
func (m *testMember) repairs(limit time.Duration, gone func() bool) bool {
	return testkit.Poll(m.c.t.Context(), limit, func() error {
		switch {
		case gone():
			return nil
		case limit < time.Minute && !strings.Contains(m.log.String(), "this member's state is corrupt"):
			return testkit.Permanent(errors.New("no repair has begun"))
		}
		return errors.New("the corrupt file remains")
	}) == nil
}

// named reports whether a scrub of the stopped member names a file.
func (m *testMember) named(t *testing.T, path string) bool {
	t.Helper()
	kek, err := seal.FileKEK(strings.TrimPrefix(m.config.Seal.KEK, "file:"), false)
	check(t, err)
	found, err := scrub(m.disk.mem, m.config.DataDir, kek)
	check(t, err)
	return slices.Contains(found, path)
}

// readsRight reads every key from this member, which may ask for a moment, and compares with what was acknowledged.
func (m *testMember) readsRight(t *testing.T, l *ledger) {
	t.Helper()
	cl, err := dial(m)
	check(t, err)
	defer cl.Close()
	var got map[string]string
	testkit.Eventually(t, m.config.Name+" serves all keys", func() (err error) {
		got, _, err = readAll(cl)
		return err
	})
	if err := l.Settle(got); err != nil {
		t.Fatalf("%s: %v", m.config.Name, err)
	}
	_, _, err = readAll(cl, clientv3.WithRev(0), clientv3.WithSerializable())
	check(t, err)
}
