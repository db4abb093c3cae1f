package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"holdfast.dev/holdfast/internal/base/diskspace"
)

// Compact rewrites the tables that contain keys in s, and all blob files that contain deleted
// values, so that deleted data is removed from disk. Reads and writes may run concurrently. It stops
// early if ctx is done.
//
// If the volume has no room for a copy of the data, Compact works in pieces. It returns
// diskspace.ErrFull if some pieces do not fit even after the other pieces have freed their space.
func (e *Engine) Compact(ctx context.Context, s Span) error {
	if s.Empty() {
		return nil
	}
	select {
	case e.compacting <- struct{}{}:
		defer func() { <-e.compacting }()
	case <-ctx.Done():
		return fmt.Errorf("storage: compact: %w", ctx.Err())
	}
	e.blobs.reclaiming.Add(1)
	defer e.blobs.reclaiming.Add(-1)
	if err := context.Cause(e.scheduler.healthy); err != nil {
		return fmt.Errorf("storage: compact: %w", e.check(err))
	}
	if e.space.Available() > tightBytes+e.DiskBytes() {
		if err := e.compactAtOnce(ctx, s); !errors.Is(err, diskspace.ErrFull) {
			return err
		}
	}
	if err := e.Flush(); err != nil {
		return err
	}
	l, err := e.layout()
	if err != nil {
		return err
	}
	var newest pebble.SeqNum
	for _, t := range slices.Concat(l.levels...) {
		newest = max(newest, t.newest)
	}
	// Another pass can succeed if this pass has freed space or has made compactions more frugal.
	for {
		size, policy := e.DiskBytes(), e.separationPolicy()
		err := e.compactPieces(ctx, s, newest)
		if !errors.Is(err, diskspace.ErrFull) || e.DiskBytes() > size-1<<20 && e.separationPolicy() == policy {
			return err
		}
	}
}

// compactAtOnce compacts s level by level, and merges its blob files.
func (e *Engine) compactAtOnce(ctx context.Context, s Span) error {
	e.blobs.merging.Add(1)
	defer e.blobs.merging.Add(-1)
	if err := e.Flush(); err != nil {
		return err
	}
	if err := e.compactSpan(ctx, s); err != nil {
		return err
	}
	return e.await(ctx, e.awaitBlobRewrites)
}

// compactPieces moves the rows up to newest to the last level, one table at a time, and then waits
// for the blob file rewrites. It skips the tables that do not fit.
func (e *Engine) compactPieces(ctx context.Context, s Span, newest pebble.SeqNum) error {
	tried := map[position]bool{}
	var skipped []Span // flushed tables that begin in these spans belong to a piece that does not fit
	next := func(l layout) Span {
		for level, tables := range slices.Backward(l.levels[:len(l.levels)-1]) {
			for _, t := range tables {
				at, skip := position{level, t.number}, slices.ContainsFunc(skipped, func(o Span) bool { return o.Contains(t.first) })
				if t.oldest <= newest && !tried[at] && (!skip || level > 0) && s.Overlaps(t.span()) {
					tried[at] = true
					return t.span()
				}
			}
		}
		return Span{}
	}
	var refused error
	for {
		l, err := e.layout()
		if err != nil {
			return err
		}
		piece := next(l)
		if piece.End == nil {
			break
		}
		if err := e.compactSpan(ctx, KeySpan(piece.Start)); errors.Is(err, diskspace.ErrFull) {
			refused, skipped = err, append(skipped, piece)
		} else if err != nil {
			return err
		}
	}
	if err := e.await(ctx, e.awaitBlobRewrites); err != nil {
		return err
	}
	return refused
}

// lowerTables moves the tables that overlap no other table to the last level, which rewrites
// nothing. Rows that are loaded in key order would otherwise stay in level 0 until the first writes, whose
// compaction would then rewrite the whole store and invalidate the cache.
func (e *Engine) lowerTables() error {
	for tried := map[position]bool{}; ; {
		l, err := e.layout()
		if err != nil || l.tableBytes() < largeStoreBytes {
			return err
		}
		t, ok := l.nextLoneTable(tried)
		if !ok {
			return nil
		}
		if err := e.compactSpan(context.Background(), KeySpan(t.first)); errors.Is(err, diskspace.ErrFull) {
			return nil // the store is complete without the moves
		} else if err != nil {
			return err
		}
	}
}

func (e *Engine) compactSpan(ctx context.Context, s Span) error {
	if err := e.admitTable(); err != nil || s.Empty() { // Pebble may flush first
		return err
	}
	e.scheduler.manual.Add(1)
	defer e.scheduler.manual.Add(-1)
	return e.await(ctx, func(ctx context.Context) error { return dbOf(e).Compact(ctx, s.Start, s.upper(), false) })
}

// await calls work, which waits for compactions. It cancels the work after corruption or a lack of
// space, because the work could wait forever behind automatic compactions that keep failing.
func (e *Engine) await(ctx context.Context, work func(context.Context) error) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("storage: compact: %w", err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { cancel(e.obstacle(ctx)) }()
	err := work(ctx)
	e.settle()
	switch healthy := e.scheduler.healthy; {
	case err == nil:
		return nil
	case healthy.Err() != nil:
		err = context.Cause(healthy)
	case errors.Is(context.Cause(ctx), diskspace.ErrFull):
		err = context.Cause(ctx)
	}
	return fmt.Errorf("storage: compact: %w", e.check(err))
}

// obstacle waits until compactions cannot proceed or ctx is done, and returns the reason.
func (e *Engine) obstacle(ctx context.Context) error {
	const maxRefusals = 3
	last := e.space.refused.Load()
	for refusals := 0; refusals < maxRefusals; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-e.scheduler.healthy.Done():
			return context.Cause(e.scheduler.healthy)
		case <-time.After(compactionPoll):
		}
		if err := e.Full(); err != nil {
			return err
		}
		if r := e.space.refused.Load(); r != last {
			last = r
			refusals++
		}
	}
	return last.err
}
