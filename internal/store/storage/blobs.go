package storage

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
)

// MaxInlineValue is the size of the largest value that is always stored in the table that contains
// its key. See Engine.SeparateValues.
const MaxInlineValue = 2 << 10

// blobGarbage is the share of deleted values in the blob files above which the engine rewrites the
// files with the fewest live values.
const blobGarbage = 0.25

// overdueGarbage is the ratio of deleted to live values above which those rewrites are overdue.
const overdueGarbage = 0.4

// copyGarbage replaces overdueGarbage while compactions are about to copy values, which needs the space.
const copyGarbage = 0.15

// never is a limit of the value separation policy that is not reached.
const never = 1 << 30

// A compaction copies its values into new blob files if its tables refer to more than blobDepth
// files. Otherwise every flush that contains a long-lived value would leave a file forever. During
// Engine.Compact, the limit is compactBlobDepth.
const (
	blobDepth        = 200
	compactBlobDepth = 8
)

// blobFiles controls Pebble's value separation.
type blobFiles struct {
	enabled    atomic.Bool
	overdue    atomic.Bool   // the last result of Engine.rewritesOverdue
	copyIsDue  atomic.Bool   // the last result of layout.copyIsDue
	reclaiming atomic.Int32  // number of Compact calls in progress
	merging    atomic.Int32  // number of those calls that have the space to copy all values
	input      atomic.Uint64 // number of the file that is being rewritten; there is at most one

	mu        sync.Mutex    // leaf lock
	rewritten chan struct{} // closed when the next rewrite or compaction ends
}

// SeparatesValues reports whether SeparateValues has ever been called for the directory.
func (e *Engine) SeparatesValues() bool { return e.blobs.enabled.Load() }

// SeparateValues makes the engine store values larger than MaxInlineValue in blob files. Such a
// value is written once, by the flush. Compactions move only a reference to it, and iterators read
// it only when Value is called. Existing values may stay in their tables.
//
// The change is durable and cannot be undone. Calling SeparateValues again has no effect.
func (e *Engine) SeparateValues() error {
	if e.blobs.enabled.Load() {
		return nil
	}
	if err := dbOf(e).RatchetFormatMajorVersion(pebble.FormatValueSeparation); err != nil {
		return fmt.Errorf("storage: enable blob files: %w", e.check(err))
	}
	e.blobs.enabled.Store(true)
	return nil
}

// policy returns the value separation policy for the next flush or compaction.
func (b *blobFiles) policy() pebble.ValueSeparationPolicy {
	p := pebble.ValueSeparationPolicy{
		Enabled: b.enabled.Load(), MinimumSize: MaxInlineValue + 1, TargetGarbageRatio: blobGarbage,
		MaxBlobReferenceDepth: blobDepth,
	}
	if b.copyIsDue.Load() {
		// Rewrites must go below the limit, which would otherwise keep the copy from starting.
		p.TargetGarbageRatio = copyGarbage / 2
	}
	if b.reclaiming.Load() > 0 {
		p.TargetGarbageRatio = 0
	}
	if b.overdue.Load() {
		// All tables reach blobDepth at about the same time, and the old files keep the copied values
		// until they are rewritten. Copying without a pause would store every value twice.
		p.MaxBlobReferenceDepth = never
	}
	if b.merging.Load() > 0 {
		p.MaxBlobReferenceDepth = compactBlobDepth
	}
	return p
}

// compression returns a profile that compresses tables, but not blob files. Compressing a large value
// costs more CPU time than all other steps of a put, and such values are often encrypted or compressed
// already.
func compression() *sstable.CompressionProfile {
	p := *sstable.SnappyCompression
	p.ValueBlocks = sstable.NoCompression.ValueBlocks
	return &p
}

// nextChange returns a channel that is closed when the amount of garbage may have changed.
func (b *blobFiles) nextChange() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.rewritten == nil {
		b.rewritten = make(chan struct{})
	}
	return b.rewritten
}

// changed records the end of a compaction or a rewrite.
func (b *blobFiles) changed() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.rewritten != nil {
		close(b.rewritten)
		b.rewritten = nil
	}
}

// rewritesOverdue reports whether blob file rewrites must no longer wait for compactions to finish.
func (e *Engine) rewritesOverdue() bool {
	m := dbOf(e).Metrics().BlobFiles
	garbage := m.ValueSize - min(m.ValueSize, m.ReferencedValueSize)
	limit := max(uint64(overdueGarbage*float64(m.ReferencedValueSize)), uint64(stopMemTables*e.memTableBytes))
	if e.blobs.copyIsDue.Load() {
		limit = uint64(copyGarbage * float64(m.ReferencedValueSize))
	}
	overdue := garbage > 0 && e.blobs.reclaiming.Load() > 0 || garbage > limit
	e.blobs.overdue.Store(overdue)
	return overdue
}

// awaitBlobRewrites returns when the blob files contain no deleted values.
func (e *Engine) awaitBlobRewrites(ctx context.Context) error {
	if !e.SeparatesValues() {
		return nil
	}
	// Pebble looks for work whenever a flush ends, even if there was nothing to flush.
	if err := e.Flush(); err != nil {
		return err
	}
	for {
		changed := e.blobs.nextChange()
		if m := dbOf(e).Metrics().BlobFiles; m.ValueSize <= m.ReferencedValueSize {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// blobRewritten handles the end of a blob file rewrite, whose failure Pebble does not report as a
// background error.
func (e *Engine) blobRewritten(info pebble.BlobFileRewriteInfo) {
	e.generation.Add(1)
	e.space.ended(info.JobID)
	if info.Err != nil {
		e.backgroundError(info.Err)
	}
	e.blobs.changed()
}
