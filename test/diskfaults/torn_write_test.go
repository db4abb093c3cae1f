package diskfaults

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// The power fails during the latest write to each class of file: in the first run, in a later run and
// during the shutdown. The write is torn at every byte in three ways, and each of its sectors is
// omitted once.
func TestMemberStartsAfterTornWrite(t *testing.T) {
	const started, startedOnGarbage, refusedGarbage = "started", "started despite garbage", "reported garbage as corrupt"
	s, c := newSweep(t), newCluster(t, 1)
	writes := latestWrites(c)

	for _, name := range slices.Sorted(maps.Keys(writes)) {
		w := writes[name]
		s.run(name, func(t *testing.T) {
			concurrently(sample.Pick(2, 3), w.tears(newRand(t)), func(x tear) {
				t.Run(fmt.Sprint(x.kind, " ", x.at), func(t *testing.T) {
					err := boot(t, c.members[0], w.torn(t, x), w.known)
					switch {
					case err == nil && x.kind == garbage:
						s.count(startedOnGarbage, name)
					case err == nil:
						s.count(started, name)
					case x.kind == garbage && strings.Contains(err.Error(), "the named file is corrupt"):
						s.count(refusedGarbage, name)
					default:
						t.Errorf("a write of %d bytes to %s: %v", len(w.data), w.path, err)
					}
				})
			})
		})
	}

	record.Figure(s, "torn-write", "The member started with all acknowledged writes after %d torn writes in %d kinds of files.", s.total(started), len(writes))
	record.Figure(s, "torn-write", "With random bytes after the torn write, it reported the file as corrupt in %d of %d cases.",
		s.total(refusedGarbage), s.total(refusedGarbage, startedOnGarbage))
}

// write is a write to a file, with the disk and the ledger just before it.
type write struct {
	path   string
	offset int
	data   []byte
	before *inprocess.Disk
	known  *testkit.Ledger
}

// latestWrites runs the only member of c twice, and returns the latest write for each class of file
// and each phase.
func latestWrites(c *cluster) map[string]*write {
	m, writes := c.members[0], map[string]*write{}
	var mu sync.Mutex
	watch := func(phase string) {
		d := m.Disk
		d.OnOp(func(op inprocess.Op) *inprocess.Fault {
			if op.Kind != inprocess.OpWrite || len(op.Data) == 0 || writesZeros(op) {
				return nil
			}

			mu.Lock()
			defer mu.Unlock()
			w := &write{path: op.Path, offset: int(op.Offset), data: slices.Clone(op.Data)}
			w.before, w.known = d.Clone(), c.ledger.Clone()
			if w.offset < 0 {
				w.offset = len(readFile(w.before, w.path))
			}
			writes[classOn(d, op.Path)+" in "+phase] = w
			return nil
		})
	}

	watch("the first run")
	c.startAndExercise()
	m.Stop()

	m.Disk = m.Disk.Reopen()
	watch("a later run")
	c.startAndExercise()
	watch("the shutdown") // The frame that closes the log must not displace the last write of a client.
	m.Stop()

	for _, name := range []string{blob + " in the first run", blob + " in a later run", reservedSegment + " in a later run"} {
		if writes[name] == nil {
			c.t.Fatalf("no write of the kind %q is among %q", name, slices.Sorted(maps.Keys(writes)))
		}
	}
	return writes
}

// The kinds of tears. A disk that writes whole sectors leaves no garbage, and garbage looks like
// damage to synced data, so a member may report it as corruption.
const (
	cutOff        = "cut off at"
	zeros         = "zeros from"
	garbage       = "garbage from"
	missingSector = "without sector"
)

const sectorSize = 512

// tear is a way in which a write is incomplete.
type tear struct {
	kind string
	at   int // an offset in the write, or the number of a sector in the file
}

// tears returns all tears of w, or a sample.
func (w *write) tears(rng *rand.Rand) []tear {
	var all []tear
	for _, at := range tearOffsets(len(w.data), fork(rng)) {
		all = append(all, tear{cutOff, at}, tear{zeros, at}, tear{garbage, at})
	}
	var sectors []tear
	for sector := w.offset / sectorSize; sector*sectorSize < w.offset+len(w.data); sector++ {
		sectors = append(sectors, tear{missingSector, sector})
	}
	if sample.Full() {
		return append(all, sectors...)
	}
	if testing.Short() {
		return []tear{oneOf(rng, all...)}
	}

	// The ends of a write are where its framing is, and sectors are too few to be drawn by chance.
	n := len(w.data)
	some := []tear{{cutOff, n - 1}, {zeros, n / 2}, {garbage, 1}, {cutOff, n}, oneOf(rng, sectors...)}
	return append(some, oneOf(rng, all...))
}

// tearOffsets returns every offset of a short write. Of a long write, it returns both ends, the
// middle, the bytes around sector boundaries, and 64 random offsets.
func tearOffsets(n int, rng *rand.Rand) (offsets []int) {
	for i := range n + 1 {
		if n <= 1500 || i < 128 || i > n-128 || i == n/2 || (i+1)%sectorSize <= 2 {
			offsets = append(offsets, i)
		}
	}
	for range 64 {
		offsets = append(offsets, rng.IntN(n+1))
	}
	slices.Sort(offsets)
	return slices.Compact(offsets)
}

// torn returns the disk after a power failure during w.
func (w *write) torn(t *testing.T, x tear) *inprocess.Disk {
	d := w.before.Clone()
	previous := readFile(d, w.path)
	end := w.offset + len(w.data)
	content := make([]byte, max(len(previous), end))
	copy(content, previous)
	target := content[w.offset:end]

	switch x.kind {
	case cutOff:
		copy(target, w.data[:x.at])
		content = content[:max(len(previous), w.offset+x.at)]
	case zeros:
		clear(target)
		copy(target, w.data[:x.at])
	case garbage:
		rng := rand.New(rand.NewPCG(uint64(x.at), uint64(sample.Seed())))
		for i := range target {
			target[i] = byte(1 + rng.UintN(255))
		}
		copy(target, w.data[:x.at])
	case missingSector:
		for i, b := range w.data {
			if (w.offset+i)/sectorSize != x.at {
				target[i] = b
			}
		}
	}

	writeFile(t, d, w.path, content)
	return d
}
