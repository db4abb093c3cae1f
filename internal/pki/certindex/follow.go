// Package certindex derives indexes of certificates and grants in memory, so that issuing writes no
// additional rows. [Expiry] orders certificates by expiry, and [Holders] finds the rows of one name.
//
// An index is built on first use, follows the history of SpaceCA on each later use, and is dropped
// when it is idle. The package writes nothing and checks no permissions. Package authority owns the
// format of the rows, and passes the functions that decode them.
package certindex

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	// indexIdle is how long an unused index is kept. The history that updates the index is retained
	// for about as long.
	indexIdle = 5 * time.Minute
	// historyBytes bounds one read of the history of SpaceCA.
	historyBytes = 1 << 20
	// scanPage is the maximum number of rows in one read.
	scanPage = 500
)

var errIndexStale = errors.New("the certificate index cannot be updated")

// gate admits one user of an index at a time. Unlike a mutex, it lets a canceled request leave.
type gate struct {
	space caspace.Space
	lock  chan struct{}
	idle  *time.Timer
	drop  func() // frees the idle index
}

// with calls use under the lock, with a revision that includes every acknowledged write.
func (g *gate) with(ctx context.Context, use func(ctx context.Context, revision int64) error) error {
	current, err := g.space.Range(ctx, caspace.Key([]byte(caspace.ClusterRotationRow)), false) // any key yields the revision
	if err != nil {
		return err
	}
	select {
	case g.lock <- struct{}{}:
		defer func() { <-g.lock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if g.idle == nil {
		g.idle = time.AfterFunc(indexIdle, g.Drop)
	}
	g.idle.Reset(indexIdle)
	return use(turns.With(ctx, nil), current.Revision) // the only admitted caller must not wait for a turn
}

// Drop frees the index. The next use builds it again.
func (g *gate) Drop() {
	g.lock <- struct{}{}
	g.drop()
	<-g.lock
}

// followedRows is the progress of the index in one range of rows, which it first scans and then
// follows in the history. A row may be seen in both.
type followedRows struct {
	span     storage.Span
	resume   []byte // the next key to scan; nil after the scan
	revision int64  // the history has been read up to this revision
	add      func(*mvcc.KV) error
}

func (f *followedRows) behind(revision int64) bool { return f.resume != nil || f.revision < revision }

// step reads the next rows or changes up to revision, and returns their cost in rows.
func (f *followedRows) step(ctx context.Context, space caspace.Space, revision int64, limit int) (n int, err error) {
	if f.resume != nil {
		n, err = f.scanRows(ctx, space, limit)
	} else {
		n, err = f.followRows(ctx, space, revision)
	}
	return n, cmp.Or(err, ctx.Err())
}

// scanRows reads the next page of f, and returns the number of rows.
func (f *followedRows) scanRows(ctx context.Context, space caspace.Space, limit int) (int, error) {
	page, err := space.Range(ctx, mvcc.Query{Span: storage.Span{Start: f.resume, End: f.span.End}, Limit: int64(limit), NoCount: true}, true)
	if err != nil {
		return 0, err
	}
	for i := range page.KVs {
		if err := f.add(&page.KVs[i]); err != nil {
			return 0, err
		}
	}
	if f.resume = nil; page.More && len(page.KVs) > 0 {
		f.resume = append(slices.Clone(page.KVs[len(page.KVs)-1].Key), 0)
	}
	return len(page.KVs), nil
}

// followRows reads the next changes of f up to revision, and returns their cost in rows.
func (f *followedRows) followRows(ctx context.Context, space caspace.Space, revision int64) (n int, err error) {
	changes, next, err := space.Core.AuthorityHistory(ctx, space.System, f.span, f.revision+1, revision, historyBytes)
	if errors.Is(err, mvcc.ErrCompacted) {
		return 0, errIndexStale
	}
	if err != nil {
		return 0, err
	}
	for _, change := range changes {
		for i := range change.Events {
			if change.Events[i].Type != mvcc.EventPut {
				return 0, errIndexStale
			}
			if err := f.add(&change.Events[i].KV); err != nil {
				return 0, err
			}
			n++
		}
	}
	if f.revision = next - 1; f.revision < revision {
		n = max(n, scanPage) // the read skipped many other rows
	}
	return n, nil
}
