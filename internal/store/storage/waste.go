package storage

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"holdfast.dev/holdfast/internal/base/wait"
)

// Waste is measured in skipped rows. Every rowBytes of skipped values count as one more row.
const (
	rowBytes     = 512
	minWaste     = 1000      // a scan with less waste is ignored
	wasteFactor  = 8         // a scan that reads fewer rows than this per visible row is ignored
	compactWaste = 1_000_000 // total waste that triggers compaction of a span; equivalent to a few tenths of a second of scanning
	wasteSpans   = 64        // number of spans tracked
	// wasteCooldown is the pause after a compaction of deleted rows, as a multiple of the
	// compaction's duration. The pause is needed because repeated compactions cannot remove rows
	// that an open snapshot pins.
	wasteCooldown = 10
)

// BeginWalk marks the start of a scan, which is ended by Walked.
func (it *Iterator) BeginWalk() {
	iteratorOf(it).ResetStats()
	it.valueBytes = 0
}

// Walked reports that the moves since BeginWalk scanned forward from start, up to at most limit.
// Every scan must skip deleted rows until a compaction removes them, which can take a long time in
// a store with few writes. The engine therefore compacts spans in which scans repeatedly skip
// deleted rows. This access pattern is typical of queues and locks.
func (it *Iterator) Walked(start, limit []byte) {
	stats := iteratorOf(it).Stats()
	seen := uint64(stats.ForwardStepCount[pebble.InterfaceCall] + stats.ForwardSeekCount[pebble.InterfaceCall])
	rows, values := stats.InternalStats.PointCount, stats.InternalStats.ValueBytes
	waste := rows + (values-min(values, it.valueBytes))/rowBytes
	it.BeginWalk()
	if rows < wasteFactor*seen || waste < minWaste {
		return
	}
	end := limit
	if it.Valid() {
		end = it.Key()
	}
	it.e.waste.record(Span{Start: start, End: end}, waste)
}

// wasteTracker accumulates the work that scans waste on deleted rows, and compacts the spans where
// it is significant.
type wasteTracker struct {
	compact func(context.Context, Span)
	ctx     context.Context // canceled when the engine is closed
	cancel  context.CancelFunc
	work    sync.WaitGroup

	mu    sync.Mutex // leaf lock
	spans []wastedSpan
	busy  bool // a compaction or its cooldown is in progress
}

type wastedSpan struct {
	Span
	waste uint64
}

func newWasteTracker(compact func(context.Context, Span)) *wasteTracker {
	t := &wasteTracker{compact: compact}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// record adds waste to s, which must have an upper bound, merging it with any overlapping spans.
func (t *wasteTracker) record(s Span, waste uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.busy || t.ctx.Err() != nil {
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
		t.spans = t.spans[:min(len(t.spans), wasteSpans)] // keep the worst spans, so that each is eventually compacted
		return
	}
	t.busy = true
	t.work.Go(func() { t.run(sum.Span) })
}

func (t *wasteTracker) run(s Span) {
	began := time.Now()
	t.compact(t.ctx, s)
	wait.For(t.ctx, wasteCooldown*time.Since(began))
	t.mu.Lock()
	defer t.mu.Unlock()
	t.busy = false
}

// close cancels any running compaction and waits for it.
func (t *wasteTracker) close() {
	t.mu.Lock()
	t.cancel()
	t.mu.Unlock()
	t.work.Wait()
}

// compactWasted compacts s. It only logs errors: the engine reports disk faults separately, and any
// other failure just leaves scans slow.
func (e *Engine) compactWasted(ctx context.Context, s Span) {
	if e.scheduler.healthy.Err() != nil {
		return // the compaction would fail, and its initial flush would use up the remaining capacity for new tables
	}
	if err := e.compactSpan(ctx, s); err != nil && ctx.Err() == nil {
		e.log.Warn("failed to compact deleted rows that slow down reads", "error", err)
	}
}
