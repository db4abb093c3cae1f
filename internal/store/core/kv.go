package core

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Put writes one key.
func (c *Core) Put(ctx context.Context, who policy.Principal, r *state.Put) (*state.PutResult, error) {
	return call[*state.PutResult](c.base, ctx, who, r)
}

// Delete deletes the keys in a range.
func (c *Core) Delete(ctx context.Context, who policy.Principal, r *state.Delete) (*state.DeleteResult, error) {
	return call[*state.DeleteResult](c.base, ctx, who, r)
}

// Txn runs a transaction. A read-only transaction is not written to the Raft log; it is
// linearizable unless serializable is set.
func (c *Core) Txn(ctx context.Context, who policy.Principal, r *state.Txn, serializable bool) (*state.TxnResult, error) {
	if r.ReadOnly() {
		return c.readTxn(ctx, who, r, serializable)
	}
	return call[*state.TxnResult](c.base, ctx, who, r)
}

// Range reads a range of keys from one space.
func (c *Core) Range(ctx context.Context, who policy.Principal, r RangeRequest) (mvcc.Page, error) {
	if err := c.CheckTrust(who); err != nil {
		return mvcc.Page{}, err
	}
	if err := c.checkRead(ctx, r.Serializable); err != nil {
		return mvcc.Page{}, err
	}
	var page mvcc.Page
	read := func(m *state.Machine, who policy.Principal, work *turns.Work) (err error) {
		page, err = readPage(m, storage.Metered(m.Engine(), work), who, &r)
		return err
	}
	var err error
	if r.Query.Span.SingleKey() { // a single key never waits
		err = c.readStale(who, func(m *state.Machine, who policy.Principal) error { return read(m, who, nil) })
	} else {
		err = scan(c.base, ctx, who, read)
	}
	if err != nil {
		c.refusedSlowly(ctx, who, "range", err)
		return mvcc.Page{}, err
	}
	if !r.Continues {
		c.data.notePage(who, r.Space, &r.Query, &page)
	}
	return page, nil
}

// Chunkable reports whether the range can be read in chunks, each starting after the last key of
// the previous chunk.
func (r *RangeRequest) Chunkable() bool {
	q := &r.Query
	return (q.Order == mvcc.SortNone || q.Order == mvcc.SortAscend) && q.Target == mvcc.SortByKey &&
		q.MinModRevision == 0 && q.MaxModRevision == 0 && q.MinCreateRevision == 0 && q.MaxCreateRevision == 0
}

func readPage(m *state.Machine, from storage.Reader, who policy.Principal, r *RangeRequest) (mvcc.Page, error) {
	if err := m.AuthorizeRead(who, r.Space, r.Query.Span); err != nil {
		return mvcc.Page{}, err
	}
	if err := state.ValidateQuery(r.Query); err != nil {
		return mvcc.Page{}, err
	}
	space := m.Space(r.Space)
	if space == nil {
		return mvcc.Page{}, state.ErrUnknownSpace
	}
	if r.Space == mvcc.SpaceEtcd && m.Encryption() != nil {
		return readDecrypted(m, from, space, r.Query)
	}
	page, err := space.Read(from, r.Query)
	if r.Space == mvcc.SpaceEtcd && m.Encryption() != nil { // a configuration was declared during the read
		return readDecrypted(m, from, space, r.Query)
	}
	return page, err
}

// readTxn runs a read-only transaction at a single revision.
func (c *Core) readTxn(ctx context.Context, who policy.Principal, t *state.Txn, serializable bool) (*state.TxnResult, error) {
	if err := c.checkRead(ctx, serializable); err != nil {
		return nil, err
	}
	var res *state.TxnResult
	err := scan(c.base, ctx, who, func(m *state.Machine, who policy.Principal, work *turns.Work) (err error) {
		if err := m.Authorize(who, t); err != nil {
			return err
		}
		if err := state.CheckOps(t, c.limits.TxnOps); err != nil {
			return err
		}
		if err := state.Validate(t); err != nil {
			return err
		}
		res, err = readTxnDecrypted(m, t, work)
		return err
	})
	if err != nil {
		c.refusedSlowly(ctx, who, "txn", err)
		return nil, err
	}
	if c.data.enabled() && t.Space == mvcc.SpaceEtcd {
		c.data.noteTxn(who, t, res, res.Revision, nil)
	}
	return res, nil
}

// firstChunk is the number of keys in the first message of a range stream.
const firstChunk = 10

// ReadAgain can be returned by the send function of RangeStream instead of sending a chunk.
// RangeStream then drops the chunk, calls the function to wait, and reads the chunk again.
type ReadAgain func() error

// Error implements error.
func (ReadAgain) Error() string { return "core: read the chunk again" }

// RangeStream reads a range in chunks of about chunkBytes. All chunks are read at the revision
// specified in the query, which defaults to the latest revision. More and Count are set only in the
// last chunk and describe the whole range. If the query has Borrow set, a page is valid only until
// send returns. If ctx has a work, send must end its turn before it waits.
func (c *Core) RangeStream(ctx context.Context, who policy.Principal, r RangeRequest, chunkBytes int64, send func(page mvcc.Page, last bool) error) error {
	if !r.Chunkable() {
		return errRangeStreamOptions
	}
	q := &r.Query
	want, limit := q.Limit, int64(firstChunk) // want is the remainder of the caller's limit; 0 means no limit
	q.MaxBytes = chunkBytes
	audited := r.Continues
	r.Continues = true // Range would take the size of the first chunk for the caller's limit
	var count, revision int64
	for first, sent, original := true, false, *q; ; {
		q.Limit = chunkLimit(limit, want)
		page, err := c.Range(ctx, who, r)
		if errors.Is(err, mvcc.ErrCompacted) && !first && !sent && original.Revision <= 0 {
			first, *q = true, original // the first chunk has waited for too long
			continue
		}
		if err != nil {
			return err
		}
		r.Serializable = true
		if first && !audited {
			c.data.notePage(who, r.Space, &original, &page)
		}
		if first { // a chunk that is read again must keep its size
			first, count, revision, q.NoCount = false, page.Count, page.Revision, true
			if q.Revision <= 0 {
				q.Revision = revision
			}
		}
		got, size := int64(len(page.KVs)), pageBytes(page)
		last := !page.More || got == 0 || got == want
		var rest storage.Span
		if page.Revision = revision; last {
			page.Count = count
		} else {
			page.Count, page.More, rest = 0, false, spanAfter(q.Span, page.KVs[got-1].Key)
		}
		err = send(page, last)
		page.Release()
		if wait, ok := errors.AsType[ReadAgain](err); ok {
			if err := wait(); err != nil {
				return err
			}
			continue
		}
		if err != nil || last {
			return err
		}
		q.Span, sent = rest, true
		want, limit = max(want-got, 0), adapt(limit, got, size, chunkBytes)
	}
}

// chunkLimit returns the number of keys to read next. left is the remainder of the caller's limit.
func chunkLimit(limit, left int64) int64 {
	if left > 0 && left < limit {
		return left
	}
	return limit
}

// adapt doubles the number of keys per chunk while chunks are small, and halves it when they are
// too large.
func adapt(limit, got, size, chunkBytes int64) int64 {
	switch {
	case chunkBytes <= 0:
		return limit * 2
	case size*2 <= chunkBytes && got == limit:
		return min(limit*2, 1<<20)
	case size > chunkBytes:
		return max(limit/2, 1)
	}
	return limit
}

func pageBytes(p mvcc.Page) (n int64) {
	for i := range p.KVs {
		n += int64(len(p.KVs[i].Key)+len(p.KVs[i].Value)) + 32
	}
	return n
}
