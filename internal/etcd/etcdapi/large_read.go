package etcdapi

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// This file reads the data for large responses. A call that is waiting for the memory budget holds
// at most one piece of that data.

// maxRestarts limits how many times a response is restarted because its revision was compacted
// while it was being built.
const maxRestarts = 5

// wholeRange returns the result of a range request as a single message.
func (a *API) wholeRange(ctx context.Context, who policy.Principal, r core.RangeRequest) (wireMessage, error) {
	pieces, limit := r.Chunkable(), r.Query.Limit
	if !pieces && !r.Query.CountOnly && !r.Query.Span.SingleKey() && (limit <= 0 || limit > maxUnmeasuredLimit) {
		return a.sorted(ctx, who, r, func(page mvcc.Page) wireMessage {
			return &rangeResponse{header: a.headerAt(page.Revision), kvs: page.KVs, more: page.More, count: page.Count}
		})
	}
	first := r
	if pieces {
		first.Query.MaxBytes = largeBytes
	}
	first.Query.Borrow = true
	page, err := a.core.Range(ctx, who, first)
	if err != nil {
		return nil, err
	}
	cut := pieces && page.More && (limit <= 0 || int64(len(page.KVs)) < limit)
	if size := encodedSize(page.KVs); !cut && (size <= budget.SmallBytes || r.Query.Span.SingleKey() && size < largeBytes) {
		return &pageResponse{rangeResponse{header: a.headerAt(page.Revision), kvs: page.KVs, more: page.More, count: page.Count}, page}, nil
	}
	return a.largeRange(ctx, who, first, page, cut)
}

// pageResponse is a response whose page is released when the codec has encoded it.
type pageResponse struct {
	rangeResponse
	page mvcc.Page
}

// maxUnmeasuredLimit is the largest query limit for which a sorted response is built without being
// measured first. Skipping the measurement benefits locks and elections, which read a single key.
const maxUnmeasuredLimit = 64

// encodedSize returns an upper bound of the size of a response with kvs.
func encodedSize(kvs []mvcc.KV) int64 {
	const header, fields = 128, 56
	size := header + fields*len(kvs)
	for i := range kvs {
		size += len(kvs[i].Key) + len(kvs[i].Value)
	}
	return int64(size)
}

// largeRange reads r in pieces, all at the same revision, and encodes them into a single response.
// page is the first piece, and cut reports whether more pieces follow.
func (a *API) largeRange(ctx context.Context, who policy.Principal, r core.RangeRequest, page mvcc.Page, cut bool) (wireMessage, error) {
	l := a.newLarge(ctx)
	if !cut {
		l.share.Sized()
	}
	r.Continues, r.Serializable = true, true // the first read was already audited, and later reads on this member cannot be staler
	for begun := 1; ; begun++ {
		l.first = budget.PieceSize(int(encodedSize(page.KVs)))
		if l.credit = int64(l.first); !l.share.TryGrow(l.credit) { // drop the page while waiting, and read it again afterwards
			page.Release()
			if err := l.share.Grow(ctx, l.credit); err != nil {
				l.drop()
				return nil, err
			}
			var err error
			if page, err = a.core.Range(ctx, who, r); err != nil {
				l.drop()
				return nil, err
			}
		}
		err := a.fillRange(ctx, who, r, page, l)
		if err == nil {
			return l, nil
		}
		l.drop()
		if r.Query.Revision > 0 || !errors.Is(err, mvcc.ErrCompacted) {
			return nil, err
		}
		if begun == maxRestarts {
			return nil, core.ErrTimeout
		}
		// The client requested the latest revision, so the call must not fail with a compaction
		// error. Restart the read.
		l = a.newLarge(ctx)
		if page, err = a.core.Range(ctx, who, r); err != nil {
			l.drop()
			return nil, err
		}
	}
}

// fillRange encodes the page and the rest of the range, and releases the page.
func (a *API) fillRange(ctx context.Context, who policy.Principal, r core.RangeRequest, page mvcc.Page, l *largeResponse) error {
	count, n := page.Count, int64(len(page.KVs))
	head := &rangeResponse{header: a.headerAt(page.Revision), kvs: page.KVs}
	q := r.Query
	if !page.More || q.Limit > 0 && n >= q.Limit {
		defer page.Release()
		head.more, head.count = page.More, count
		return l.add(head)
	}
	if err := l.add(head); err != nil {
		return err
	}
	rest := mvcc.Query{
		Span: storage.Span{Start: append(append([]byte{}, page.KVs[n-1].Key...), 0), End: q.Span.End}, Revision: q.Revision,
		KeysOnly: q.KeysOnly, NoCount: true, Borrow: true,
	}
	if rest.Revision <= 0 {
		rest.Revision = page.Revision
	}
	if q.Limit > 0 {
		rest.Limit = q.Limit - n
	}
	page.Release()
	return a.core.RangeStream(ctx, who, core.RangeRequest{Space: r.Space, Query: rest, Serializable: true, Continues: true}, largeBytes,
		func(page mvcc.Page, last bool) error {
			m := &rangeResponse{noHeader: true, kvs: page.KVs}
			if last {
				m.more, m.count = page.More, count
			}
			return l.add(m)
		})
}

// sorted serves a sorted or filtered range, which requires all keys to be in memory at once.
func (a *API) sorted(ctx context.Context, who policy.Principal, r core.RangeRequest, respond func(mvcc.Page) wireMessage) (wireMessage, error) {
	bytes, err := a.measure(ctx, who, r, []*mvcc.Query{&r.Query})
	for begun := 1; err != nil; begun++ {
		switch {
		case r.Query.Revision > 0 || !errors.Is(err, mvcc.ErrCompacted):
			return nil, err
		case begun == maxRestarts:
			return nil, core.ErrTimeout
		}
		bytes, err = a.measure(ctx, who, r, []*mvcc.Query{&r.Query})
	}
	l, err := a.reserve(ctx, bytes)
	if err != nil {
		return nil, err
	}
	r.Serializable = true // measure has already caught up; never wait for a quorum while holding reserved memory
	page, err := a.core.Range(ctx, who, r)
	if err != nil {
		return nil, l.abort(err)
	}
	return a.encoded(l, respond(page))
}

// measure returns the number of bytes that the queries would currently read. Unless r is
// serializable, this member first catches up with all writes that preceded
// the call.
func (a *API) measure(ctx context.Context, who policy.Principal, r core.RangeRequest, queries []*mvcc.Query) (sum int64, err error) {
	r.Continues = true // only the actual read that follows is audited
	for _, q := range queries {
		r.Query = mvcc.Query{Span: q.Span, Revision: q.Revision, KeysOnly: q.KeysOnly && q.Target != mvcc.SortByValue, NoCount: true, MaxBytes: largeBytes, Borrow: true}
		page, err := a.core.Range(ctx, who, r)
		r.Serializable = true
		add := func(page mvcc.Page, _ bool) error {
			for i := range page.KVs {
				sum += int64(sizeMessage(sizeKV(&page.KVs[i])))
			}
			return nil
		}
		if err == nil {
			err = add(page, false)
		}
		if err == nil && page.More {
			r.Query.Span.Start = append(append([]byte{}, page.KVs[len(page.KVs)-1].Key...), 0)
			err = a.core.RangeStream(ctx, who, r, largeBytes, add)
		}
		page.Release()
		if err != nil {
			return 0, err
		}
	}
	return sum, nil
}

// reserve reserves memory for a response of the given size, covering both the data read and its
// encoding. It returns nil for a small response.
func (a *API) reserve(ctx context.Context, bytes int64) (*largeResponse, error) {
	if bytes <= budget.SmallBytes {
		return nil, nil
	}
	l := a.newLarge(ctx)
	if err := l.share.Grow(ctx, l.expect(bytes)); err != nil {
		l.drop()
		return nil, err
	}
	return l, nil
}

// encoded encodes m into the reserved memory. If none was reserved, it returns m itself.
func (a *API) encoded(l *largeResponse, m wireMessage) (wireMessage, error) {
	if l == nil {
		return m, nil
	}
	if err := l.add(m); err != nil {
		l.drop()
		return nil, err
	}
	return l, nil
}

// responseQueries returns queries for everything that a transaction may return: its ranges, and the
// previous versions of puts and deletes.
func responseQueries(t *state.Txn, into []*mvcc.Query) []*mvcc.Query {
	for _, ops := range [...][]state.Op{t.Success, t.Failure} {
		for i := range ops {
			switch op := &ops[i]; {
			case op.Range != nil && !op.Range.CountOnly:
				into = append(into, op.Range)
			case op.Delete != nil && op.Delete.PrevKV:
				into = append(into, &mvcc.Query{Span: op.Delete.Span})
			case op.Put != nil && op.Put.PrevKV:
				into = append(into, &mvcc.Query{Span: storage.KeySpan(op.Put.Key)})
			case op.Txn != nil:
				into = responseQueries(op.Txn, into)
			}
		}
	}
	return into
}

// reserveTxn reserves memory for the response to a transaction. A response with only a few
// individual keys is considered small.
func (a *API) reserveTxn(ctx context.Context, who policy.Principal, t *state.Txn) (*largeResponse, error) {
	queries := responseQueries(t, nil)
	spans := 0
	for _, q := range queries {
		if !q.Span.SingleKey() {
			spans++
		}
	}
	if spans == 0 && len(queries) <= maxUnmeasuredKeys {
		return nil, nil
	}
	ctx, work := a.working(ctx, who)
	defer work.End()
	bytes, err := a.measure(ctx, who, core.RangeRequest{Space: t.Space, Serializable: true}, queries)
	if err != nil {
		return nil, nil // ignore the error; the transaction will report the correct one
	}
	return a.reserve(ctx, bytes)
}

// maxUnmeasuredKeys is the number of individual keys that a transaction may return without being
// measured.
const maxUnmeasuredKeys = 8
