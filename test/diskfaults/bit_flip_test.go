package diskfaults

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const unused = "harmless: the byte is unused"

// One bit flips anywhere in the data directory of a single member. Most positions are judged by the
// member's components, which is faster than a start, and some by a whole member.
func TestBitFlipIsDetectedOrHarmless(t *testing.T) {
	s := newSweep(t)
	stopped, crashed := newOriginals(t)
	batches, batchSize := pick(1, 4, 500), pick(30, 100, 100)

	concurrently(2, []*original{stopped, crashed}, func(o *original) {
		for batch := range batches {
			s.run(fmt.Sprintf("%s-batch-%d", o.name, batch), func(t *testing.T) {
				rng := newRand(t)
				for range batchSize / 2 {
					s.judgeFlip(t, o, o.anyBit(rng))
					s.judgeFlip(t, o, usedBit(o.files, rng))
				}
			})
		}

		for i, f := range o.files {
			s.run(fmt.Sprintf("%s-file-%d", o.name, i), func(t *testing.T) {
				for _, x := range f.fixedFlips(newRand(t)) {
					s.judgeFlip(t, o, x)
				}
			})
		}

		for i := range pick(1, 10, 300) {
			s.run(fmt.Sprintf("%s-member-%d", o.name, i), func(t *testing.T) {
				o.wantRightAnswersOrExit(t, usedBit(o.files, newRand(t)))
			})
		}
	})

	detected, benign := s.detected(), s.total(unused, harmless)
	record.Figure(s, "bit-flip", "Of %d bit flips, %d were detected and %d were harmless. No corrupt data was served.", detected+benign, detected, benign)
}

// flip is the position of a bit.
type flip struct {
	file   file
	offset int64
	bit    uint
}

func (x flip) String() string {
	return fmt.Sprintf("bit %d at %d of %s (%d of %d bytes used)", x.bit, x.offset, x.file.path, x.file.used, x.file.size)
}

// anyBit draws from all bytes of the directory.
func (o *original) anyBit(rng *rand.Rand) flip {
	var total int64
	for _, f := range o.files {
		total += f.size
	}

	files, offset := o.files, rng.Int64N(total)
	for offset >= files[0].size {
		offset -= files[0].size
		files = files[1:]
	}
	return flip{files[0], offset, rng.UintN(8)}
}

// usedBit draws a class of files first, because anyBit rarely meets a small file.
func usedBit(files []file, rng *rand.Rand) flip {
	byClass := map[string][]file{}
	for _, f := range files {
		if f.used > 0 {
			byClass[f.class] = append(byClass[f.class], f)
		}
	}

	class := oneOf(rng, slices.Sorted(maps.Keys(byClass))...)
	return oneOf(rng, byClass[class]...).usedBit(rng)
}

func (f file) usedBit(rng *rand.Rand) flip { return flip{f, rng.Int64N(f.used), rng.UintN(8)} }

// fixedFlips returns the flips that are not left to chance: one in each file for large values, and
// those in the beginning of every file.
func (f file) fixedFlips(rng *rand.Rand) (flips []flip) {
	if f.used > 0 && (f.class == blob || f.class == reservedSegment) {
		flips = append(flips, f.usedBit(rng))
	}

	const head = 64 + 24 + 32 + 120 // header, salt, commitment and first frame
	for _, n := range every(sample.Pick[int64](29, 1), min(f.size, pick[int64](0, head, head))) {
		flips = append(flips, flip{f, n - 1, rng.UintN(8)})
	}
	return flips
}

// unused reports whether nothing depends on the byte.
func (x flip) unused() bool {
	switch f := x.file; f.class {
	case logSegment, reservedSegment, auditSegment:
		return x.offset >= f.used
	case manifest, engineLog:
		const emptyFrame = 48 // follows each sync
		return x.offset >= f.size-emptyFrame
	case preparedSegment, lockFile:
		return true
	}
	return strings.HasSuffix(x.file.path, ".tmp")
}

func (o *original) flipped(t *testing.T, x flip) *inprocess.Disk {
	d := o.disk.Clone()
	testkit.Check(t, flipBit(d, x.file.path, x.offset, x.bit))
	return d
}

func (s *sweep) judgeFlip(t *testing.T, o *original, x flip) {
	outcome, altered := o.detect(t, o.flipped(t, x), x.file.path)
	if outcome != "" {
		s.count(outcome, x.file.class)
		return
	}
	if !altered && x.unused() {
		s.count(unused, x.file.class)
		return
	}

	// The log may repeat what the state has lost, so only a whole member can decide.
	switch err := boot(t, o.member, o.flipped(t, x), o.known); {
	case err == nil:
		s.count(harmless, x.file.class)
	case refused(err):
		s.count(detectedAtStart, x.file.class)
	default:
		t.Fatalf("%s: %v", x, err)
	}
}

// wantRightAnswersOrExit starts a member despite a flip. It may refuse to start, or exit at a read.
func (o *original) wantRightAnswersOrExit(t *testing.T, x flip) {
	m := o.member.Twin(t, o.flipped(t, x))
	defer m.Discard()
	if err := m.TryStart(); errors.Is(err, inprocess.ErrNotReady) {
		t.Fatalf("%s: the member neither serves nor exits", x)
	} else if err != nil {
		return
	}

	cl := dialUntilExit(m)
	got, _, err := readAll(cl)
	if err != nil {
		select {
		case <-m.Node.Stopping():
		case <-time.After(5 * time.Second):
			t.Errorf("%s: a read fails with %v, want the member to exit too", x, err)
		}
		return
	}

	if err := o.known.Compare(got); err != nil {
		t.Errorf("%s: %v", x, err)
	}
	if _, _, err := readAll(cl, clientv3.WithRev(2)); errors.Is(err, io.EOF) {
		t.Errorf("%s: reading a compacted revision: %v", x, err)
	}
}
