package storage

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Waste is counted in rows that were stepped over; rowBytes of their values cost as much as one.
const (
	rowBytes     = 512
	leastWaste   = 1000      // of one walk: less is not noted
	wasteFactor  = 8         // nor is less than so many rows for each that the walk has seen
	compactWaste = 1_000_000 // of all walks over a span, some tenths of a second: then it is compacted
	wasteSpans   = 64        // that are remembered
	// After such a compaction there is none for so many times as long as it took: an open snapshot keeps the rows, however often it is done.
	wasteRest = 10
)

// BeginWalk says that a walk begins, which Walked ends.
func (it *Iterator) BeginWalk() {
	it.it.ResetStats()
	it.valueBytes = 0
}

// Walked says that the moves since BeginWalk have gone forward from start, at most to limit. Deleted rows stay in the tables until a
// compaction happens to meet them, which takes long in a store with few writes, and every walk steps over them meanwhile. So the engine
// compacts a span where walks keep doing that, as those over a queue or a lock do.
func (it *Iterator) Walked(start, limit []byte) {
	stats := it.it.Stats()
	seen := uint64(stats.ForwardStepCount[pebble.InterfaceCall] + stats.ForwardSeekCount[pebble.InterfaceCall])
	rows, values := stats.InternalStats.PointCount, stats.InternalStats.ValueBytes
	waste := rows + (values-min(values, it.valueBytes))/rowBytes
	it.BeginWalk()
	if rows < wasteFactor*seen || waste < leastWaste {
		return
	}
	end := limit
	if it.Valid() {
		end = it.Key()
	}
	it.e.waste.note(Span{Start: start, End: end}, waste)
}

// wasteTracker adds up what walks have wasted, and compacts where it is worth it.
type wasteTracker struct {
	compact func(context.Context, Span)
	life    context.Context //nolint:containedctx // ends when the engine is closed
	end     context.CancelFunc
	work    sync.WaitGroup

	mu    sync.Mutex // a leaf
	spans []wastedSpan
	busy  bool // a compaction runs, or the rest after it
}

type wastedSpan struct {
	Span
	waste uint64
}

func newWasteTracker(compact func(context.Context, Span)) *wasteTracker {
	t := &wasteTracker{compact: compact}
	t.life, t.end = context.WithCancel(context.Background())
	return t
}

// note adds waste to s, which has an end, and to the spans that it overlaps.
func (t *wasteTracker) note(s Span, waste uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.busy || t.life.Err() != nil {
		return
	}
	sum := wastedSpan{s, waste}
	t.spans = slices.DeleteFunc(t.spans, func(o wastedSpan) bool {
		if !o.Overlaps(s) {
			return false
		}
		sum.Start, sum.End = slices.MinFunc([][]byte{sum.Start, o.Start}, bytes.Compare), slices.MaxFunc([][]byte{sum.End, o.End}, bytes.Compare)
		sum.waste += o.waste
		return true
	})
	sum.Start, sum.End = bytes.Clone(sum.Start), bytes.Clone(sum.End)
	if sum.waste < compactWaste {
		t.spans = append(t.spans, sum)
		slices.SortStableFunc(t.spans, func(a, b wastedSpan) int { return cmp.Compare(b.waste, a.waste) })
		t.spans = t.spans[:min(len(t.spans), wasteSpans)] // the worst stay, so that one after the other gets its turn
		return
	}
	t.busy = true
	t.work.Go(func() { t.run(sum.Span) })
}

func (t *wasteTracker) run(s Span) {
	began := time.Now()
	t.compact(t.life, s)
	select {
	case <-time.After(wasteRest * time.Since(began)):
	case <-t.life.Done():
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.busy = false
}

// close waits for a compaction that runs.
func (t *wasteTracker) close() {
	t.mu.Lock()
	t.end()
	t.mu.Unlock()
	t.work.Wait()
}

// compactWasted compacts s. Faults of the disk are reported by the engine's own ways; otherwise walks only stay slow.
func (e *Engine) compactWasted(ctx context.Context, s Span) {
	if e.scheduler.sound.Err() != nil {
		return // it would fail, but flush first, and so use up the room that is left for new tables
	}
	if err := e.Compact(ctx, s); err != nil && ctx.Err() == nil {
		e.log.Warn("deleted rows that slow down reads could not be removed", "error", err)
	}
}
