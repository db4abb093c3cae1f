package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// MaxInlineValue is the size of the largest value that is always stored in the table that contains
// its key. See Engine.SeparateValues.
const MaxInlineValue = 2 << 10

// blobGarbage is the share of deleted values in the blob files above which the engine rewrites the
// files with the fewest live values.
const blobGarbage = 0.25

// blobFiles controls Pebble's value separation.
type blobFiles struct {
	enabled    atomic.Bool
	reclaiming atomic.Int32  // number of Compact calls in progress
	input      atomic.Uint64 // number of the file that is being rewritten; there is at most one

	mu        sync.Mutex // leaf lock
	rewrites  uint64
	rewritten chan struct{} // closed when the next rewrite or compaction ends
}

// SeparateValues makes the engine store values larger than MaxInlineValue in blob files. Such a
// value is written once, by the flush. Compactions move only a reference to it, and iterators read
// it only when Value is called. Existing values move to blob files when their tables are compacted.
//
// The change is durable and cannot be undone. Calling SeparateValues again has no effect.
func (e *Engine) SeparateValues() error {
	if e.blobs.enabled.Load() {
		return nil
	}
	if err := e.db.RatchetFormatMajorVersion(pebble.FormatValueSeparation); err != nil {
		return fmt.Errorf("storage: enable blob files: %w", e.check(err))
	}
	e.blobs.enabled.Store(true)
	return nil
}

// policy returns the value separation policy for the next flush or compaction.
func (b *blobFiles) policy() pebble.ValueSeparationPolicy {
	p := pebble.ValueSeparationPolicy{
		Enabled: b.enabled.Load(), MinimumSize: MaxInlineValue + 1, TargetGarbageRatio: blobGarbage,
		// A lower depth would make compactions copy values to improve locality. A block of a blob
		// file holds only a few values, so the copies would not make scans faster.
		MaxBlobReferenceDepth: math.MaxInt32,
	}
	if b.reclaiming.Load() > 0 {
		p.TargetGarbageRatio = 0
	}
	return p
}

// compression returns a profile that compresses the blocks of tables, but not values that are stored
// apart from their keys. Compressing a value costs more CPU time than all other steps of a put, and
// large values are often encrypted or compressed already.
func compression() *sstable.CompressionProfile {
	p := *sstable.SnappyCompression
	p.ValueBlocks = sstable.NoCompression.ValueBlocks
	return &p
}

// progress returns the number of finished rewrites, and a channel that is closed when the amount of
// garbage may have changed.
func (b *blobFiles) progress() (rewrites uint64, changed <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.rewritten == nil {
		b.rewritten = make(chan struct{})
	}
	return b.rewrites, b.rewritten
}

// changed records the end of a compaction, or of the given number of rewrites.
func (b *blobFiles) changed(rewrites uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.rewrites += rewrites
	if b.rewritten != nil {
		close(b.rewritten)
		b.rewritten = nil
	}
}

// blobRewritten handles the end of a blob file rewrite, whose failure Pebble does not report as a
// background error.
func (e *Engine) blobRewritten(info pebble.BlobFileRewriteInfo) {
	e.generation.Add(1)
	if info.Err != nil {
		e.backgroundError(info.Err)
	}
	e.blobs.changed(1)
}

// rewriteCategory is the category with which Pebble creates the output of a blob file rewrite.
const rewriteCategory vfs.DiskWriteCategory = "pebble-blob-file-rewrite"

// rewriteFS is a file system wrapper that makes the rewrite of a corrupt blob file fail before it
// begins. Pebble panics if a read fails during a rewrite, and would do so again after every restart,
// before the member could replace its state.
type rewriteFS struct {
	vfs.FS
	blobs *blobFiles
}

// Create implements vfs.FS.
func (r *rewriteFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == rewriteCategory {
		if err := r.verify(r.PathJoin(r.PathDir(name), fmt.Sprintf("%06d.blob", r.blobs.input.Load()))); err != nil {
			return nil, err
		}
	}
	return r.FS.Create(name, category)
}

// verify reads a file, so that the encrypting file system authenticates all of it.
func (r *rewriteFS) verify(name string) error {
	f, err := r.Open(name, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, io.NewSectionReader(f, 0, math.MaxInt64))
	return errors.Join(err, f.Close())
}

// awaitBlobRewrites returns when the blob files contain no deleted values. Concurrent writes can
// keep producing garbage, so it also returns after as many rewrites as there were files.
func (e *Engine) awaitBlobRewrites(ctx context.Context) error {
	first, _ := e.blobs.progress()
	files := e.db.Metrics().BlobFiles.LiveCount
	// Pebble looks for work whenever a flush ends, even if there was nothing to flush.
	if err := e.db.Flush(); err != nil {
		return err
	}
	for {
		rewrites, changed := e.blobs.progress()
		if m := e.db.Metrics().BlobFiles; m.ValueSize <= m.ReferencedValueSize || rewrites-first > files {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
