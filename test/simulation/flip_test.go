package simulation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// This file has bits that flip in the state of members. A member that notices it replaces its state by that of another one, with the
// code that a real member has for it.

// ballastRows is the number of filler rows in a cluster whose bits flip all the time.
const ballastRows = 100

// flip is one bit of a member's state that has flipped.
type flip struct {
	path    string
	boots   int  // how often the member had started
	noticed bool // the member has begun to replace the state since
}

// readAtStart reports whether the bit is in a file that the engine keeps open for writing. A scrub
// skips such a file, so only the next start finds the bit.
func (f *flip) readAtStart() bool {
	return strings.Contains(f.path, "MANIFEST") || strings.HasSuffix(f.path, ".log")
}

// flipsOf draws bits that flip now and then, apart from the other faults.
func flipsOf(rng *rand.Rand, duration time.Duration) (faults []scheduled) {
	for at := length(rng, time.Minute, 10*time.Minute); at < duration-time.Minute; at += length(rng, 2*time.Minute, 15*time.Minute) {
		faults = append(faults, scheduled{at, "flip", rng.Uint64()})
	}
	return faults
}

// flippingPlan draws a plan in which bits flip all the time, beside kills and bad links. The members stay the same: the last good copy of
// a row would go with a member that is removed.
func flippingPlan(seed uint64) plan {
	p := planOf(seed)
	rng := rand.New(rand.NewPCG(seed, 8))
	p.Flips, p.Sealed, p.Members = true, true, []int{3, 3, 5}[rng.IntN(3)]
	p.RaiseTraps = false // flipEverywhere needs disks without traps
	p.Scrub = length(rng, 3*time.Second, 15*time.Second)
	p.Clients = []string{"whole", "register", "set", []string{"lease", "consul", "some", "compact"}[rng.IntN(4)], "churn"}
	p.HashEvery = 100
	kinds := []string{"kill", "kill", "power", "power", "power-all", "kill-some", "trap", "trap", "trap", "disk-stall", "pause", "isolate", "halves", "one-way", "sever", "cut-snapshot", "loss"}
	p.Faults = nil
	for at := 30 * time.Second; at < p.Duration-10*time.Second; at += length(rng, time.Second, 2*time.Minute) {
		p.Faults = append(p.Faults, scheduled{at, kinds[rng.IntN(len(kinds))], rng.Uint64()})
	}
	mean, everywhere := length(rng, 2*time.Second, 8*time.Second), 20
	if seed%2 == 1 { // a repair makes two members equal, so they need time to drift apart before an assembly
		mean, everywhere = 8*mean, 1
	}
	for at := 30 * time.Second; at < p.Duration-10*time.Second; at += time.Duration(rng.ExpFloat64()*float64(mean)) + time.Millisecond {
		kind := "flip"
		if rng.IntN(everywhere) == 0 {
			kind = "flip-everywhere"
		}
		p.Faults = append(p.Faults, scheduled{at, kind, rng.Uint64()})
	}
	return p
}

// ballast writes rows of no meaning, so that the tables and blob files have many blocks.
func (w *world) ballast(n int) {
	if n == 0 || w.over {
		return
	}
	m := w.members[n%len(w.members)]
	again := func() { w.ballast(n) }
	if !m.up() {
		w.after(time.Second, again)
		return
	}
	w.call(m, 10*time.Second, "ballast", func(ctx context.Context, co *core.Core) (any, error) {
		value := make([]byte, 2000)
		if n%5 == 0 {
			value = make([]byte, 8<<10)
		}
		_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(value) // never fails; it does not compress
		return co.Put(ctx, w.system, &state.Put{Space: mvcc.SpaceCA, Key: fmt.Appendf(nil, "ballast/%02d", n), Value: value})
	}, func(_ any, err error) {
		if err != nil {
			w.after(time.Second, again)
			return
		}
		w.ballast(n - 1)
	})
}

// sound reports whether nothing is known to be wrong with a member's disk.
func (m *member) sound() bool { return !m.rotten && len(m.hurt) == 0 && !m.mending }

// present returns the member's disk as the next run would find it.
func (m *member) present() *disk {
	if d := m.disk.dead(); d != nil {
		return d
	}
	return m.disk
}

// spot is a bit of a file.
type spot struct {
	m    *member
	path string
	bit  int64
}

// pickSpot draws a bit of a member's state. Of an unsealed engine only tables have sums of their own that tell all damage.
func (w *world) pickSpot(m *member, rng *rand.Rand, tables bool) (spot, bool) {
	names, sizes := m.present().files()
	var list []int
	for i, name := range names {
		if m.present().interrupted(name) {
			continue
		}
		if strings.HasPrefix(name, m.state+"/") && sizes[i] > 0 && (strings.HasSuffix(name, ".sst") || w.plan.Sealed && (!tables || classOf(name) == opBlob)) {
			list = append(list, i)
		}
	}
	file, bit := rng.Uint64(), rng.Uint64()
	if len(list) == 0 {
		return spot{}, false
	}
	slices.SortFunc(list, func(a, b int) int { // two files may have got each other's number
		return cmp.Or(cmp.Compare(path.Ext(names[a]), path.Ext(names[b])), cmp.Compare(sizes[a], sizes[b]), cmp.Compare(a, b))
	})
	i := list[file%uint64(len(list))]
	return spot{m, names[i], int64(bit % uint64(sizes[i]*8))}, true
}

// flipBit flips one or two bits of one member's state.
func (w *world) flipBit(rng *rand.Rand) {
	list := w.present()
	i, n := rng.Uint64(), 1+rng.IntN(6)/4
	m := list[i%uint64(len(list))]
	if w.over || !w.mayFlip(m) {
		return
	}
	for range n {
		if s, ok := w.pickSpot(m, rng, false); ok {
			w.flip(s)
		}
	}
}

// mayFlip reports whether another member has a good state if that of m is damaged.
func (w *world) mayFlip(m *member) bool {
	voters, whole := 0, 0
	for _, x := range w.present() {
		if x.rotten || x.reborn || x.older > x.applied || x.held || !w.plan.Flips && x != m && !x.sound() {
			return false
		}
		if x.voter {
			voters++
		}
		if x != m && x.voter && x.sound() && x.state != "" {
			whole++
		}
	}
	return voters >= 3 && whole > 0 && !w.removal && !slices.ContainsFunc(w.members, func(x *member) bool { return x.spoiled && !x.gone })
}

func (w *world) flip(s spot) {
	f := &flip{path: s.path, boots: s.m.boots}
	w.log("a bit of the state of %s flips: %s", s.m.name(), plainPath(s.path))
	w.stats.Flips++
	if classOf(s.path) == opBlob {
		w.stats.BlobFlips++
	}
	s.m.hurt, s.m.flipped, s.m.guarded = append(s.m.hurt, f), true, true
	s.m.present().rot(s.path, s.bit, f)
}

func plainPath(name string) string { return engineFile.ReplaceAllString(name, "/N.") }

// flipEverywhere flips a bit in a table or blob file of each member, at places that leave a good copy of each row.
func (w *world) flipEverywhere(rng *rand.Rand) {
	list := w.present()
	if w.over || len(list) < 3 {
		return
	}
	var spots []spot
	for _, m := range list {
		s, ok := w.pickSpot(m, rng, true)
		if !ok || !m.up() || m.mending || m.rotten || m.disk.armed() {
			return
		}
		spots = append(spots, s)
	}
	if !w.covered(spots) {
		w.log("the same rows would be damaged everywhere")
		return
	}
	w.stats.Everywhere++
	for _, s := range spots {
		w.flip(s)
	}
}

// covered reports whether the members can still read each row among them once those bits have flipped. It tries it on copies of their disks.
func (w *world) covered(spots []spot) bool {
	var engines []*storage.Engine
	opened := 0
	for _, s := range spots {
		d := s.m.present().copy()
		if s.path != "" {
			d.rot(s.path, s.bit, nil)
		}
		w.guard(func() {
			ring, err := seal.OpenKeyring(d, dataDir, s.m.kek)
			if err != nil {
				return
			}
			e, err := storage.Open(storage.Options{
				FS: seal.NewFS(d, ring, dataDir), Dir: s.m.state, Split: mvcc.Split, CacheBytes: 1 << 20, MemTableBytes: 1 << 20, Simulated: true, Logger: w.logger(s.m),
				OnFatal: func(error) { w.leaked.Store(true); runtime.Goexit() }, OnCorrupt: func(error) {},
			})
			if err != nil {
				return
			}
			engines = append(engines, e)
			machine, err := state.Open(e, state.Options{})
			if err != nil {
				return
			}
			opened++
			_ = machine.Close()
		})
	}
	whole := opened == len(spots)
	for after := []byte(nil); whole; {
		next, ends := after, false
		for _, e := range engines {
			last, end := readOn(e, after)
			ends = ends || end
			if string(last) > string(next) {
				next = last
			}
		}
		if ends || string(next) == string(after) {
			whole = ends
			break
		}
		after = next
	}
	for _, e := range engines {
		w.guard(func() { _ = e.Close() })
	}
	return whole
}

// readOn reads the rows after a key until one cannot be read. It returns the key of the last one that could, and whether there are no more.
func readOn(e *storage.Engine, after []byte) (last []byte, end bool) {
	it, err := e.NewIter(storage.Span{Start: append(slices.Clone(after), 0)})
	if err != nil {
		return nil, false
	}
	for ok := it.First(); ok; ok = it.Next() {
		if it.Value(); it.Err() != nil {
			break
		}
		last = append(last[:0], it.Key()...)
	}
	return last, it.Close() == nil
}

// mend has a member do what follows from damage that it has noticed.
func (w *world) mend(m *member) {
	if !m.keeper.Step(repair.Member{Store: m.store, Replica: m.stepper.Replica(), Fail: m.onFatal}) {
		return
	}
	synctest.Wait() // it asks others
	w.touch(m)
	since := m.stepper.Replica().Status().RepairSince
	if m.mending || since.IsZero() || since.Equal(m.repairSince) { // a repair ends shortly after its state is installed
		return
	}
	m.repairSince = since
	w.log("%s replaces its state", m.name())
	m.mending = true
	for _, f := range m.hurt {
		if !f.noticed {
			f.noticed = true
			w.stats.Noticed++
		}
	}
}

// stateOf notes which state a member has, and what has become of the former one.
func (w *world) stateOf(m *member) {
	dir := m.store.StateDir()
	if dir == m.state {
		return
	}
	if m.mending {
		w.stats.Repairs++
	}
	m.hurt = slices.DeleteFunc(m.hurt, func(f *flip) bool {
		if strings.HasPrefix(f.path, dir+"/") {
			return false
		}
		if m.mending {
			w.stats.Repaired++
		} else {
			w.stats.Outdated++
		}
		return true
	})
	m.state, m.mending, m.behind = dir, false, false
}

// scrub has a member read every file of its state, as node does.
func (w *world) scrub(m *member) {
	if !m.up() || m.paused > w.now() {
		return
	}
	if !w.plan.Sealed {
		w.readAll(m)
		return
	}
	named := map[string]bool{}
	err := seal.Scrub(context.Background(), m.disk, m.ring, m.store.StateDir(), seal.Pace{BytesPerSecond: math.MaxInt}, func(f seal.Finding) {
		named[f.Path] = true
		m.keeper.Scrubbed(m.store, f)
	})
	if err != nil && !errors.Is(err, context.Canceled) {
		w.log("the scrub of %s ends: %s", m.name(), plain(err))
		return
	}
	m.hurt = slices.DeleteFunc(m.hurt, func(f *flip) bool {
		there := m.disk.has(f)
		harmless := !there || !named[f.path] && !f.readAtStart()
		if harmless && !m.mending {
			w.stats.Harmless++
			return true
		}
		return false
	})
	w.touch(m)
}

// readAll stands for the scrub where files have no seals: it reads the rows that count. The storage engine tells of damage.
func (w *world) readAll(m *member) {
	if len(m.hurt) == 0 || m.mending {
		return
	}
	if _, err := m.core.Checksums.Hashes(context.Background(), w.system, nil); err == nil {
		before := len(m.hurt)
		// Until the next start, the engine may read a corrupt block from its cache.
		m.hurt = slices.DeleteFunc(m.hurt, func(f *flip) bool { return m.boots > f.boots || !m.disk.has(f) })
		w.stats.Harmless += before - len(m.hurt)
	}
	w.touch(m)
}

// mendAll has all damage found and repaired in the end.
func (w *world) mendAll() {
	for _, m := range w.members {
		if len(m.hurt) > 0 && m.up() && !m.mending {
			w.kill(m) // what is read at a start is read now
			w.start(m)
		}
	}
	var look func()
	look = func() {
		if w.settledAt != 0 {
			return
		}
		for _, m := range w.members {
			if len(m.hurt) > 0 && !m.mending {
				w.scrub(m)
				m.hurt = slices.DeleteFunc(m.hurt, func(f *flip) bool { // it has been read by now
					harmless := f.readAtStart() && m.up() && !m.stepper.Replica().Status().Stalled
					if harmless {
						w.stats.Harmless++
					}
					return harmless
				})
			}
		}
		w.after(10*time.Second, look)
	}
	w.after(10*time.Second, look)
}

// isDamage reports whether an error comes from stored bytes that do not verify.
func isDamage(err error) bool { return err != nil && fault.From(err).Kind == fault.Corrupt }

// damagedText is for messages.
func (w *world) damagedText() string {
	text := ""
	for _, m := range w.members {
		if m.gone || m.spoiled || len(m.hurt) == 0 && !m.mending {
			continue
		}
		text += fmt.Sprintf(" %s (%d flipped bits", m.name(), len(m.hurt))
		if m.up() {
			text += ", " + m.stepper.Replica().Status().RepairWaits
		}
		text += ")"
	}
	return text
}

// TestFlips: bits flip all the time in the states of members, and each that does damage is repaired.
func TestFlips(t *testing.T) {
	p := flippingPlan(2)
	p.Duration, p.Knows, p.Upgraded = 6*time.Minute, state.MaxLevel, false
	p.Faults = slices.DeleteFunc(p.Faults, func(f scheduled) bool { return f.At > p.Duration-30*time.Second })
	r := simulate(t, p, nil, nil)
	for _, v := range r.violations {
		t.Error(v)
	}
	s := r.stats
	if s.Repairs < 5 || s.Repaired+s.Harmless+s.Outdated != s.Flips {
		t.Errorf("not every bit was repaired or harmless: %s", s)
	}
	if s.BlobFlips == 0 {
		t.Errorf("no bit has flipped in a blob file: %s", s)
	}
}
