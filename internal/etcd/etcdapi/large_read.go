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

// kvFields is an upper bound of the size of an encoded version, without its key and value.
const kvFields = 56

// encodedSize returns an upper bound of the size of a response with kvs.
func encodedSize(kvs []mvcc.KV) int64 {
	const header = 128
	size := header + kvFields*len(kvs)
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
	r.Serializable = true            // later reads on this member cannot be staler
	r.Continues = r.Query.Limit <= 0 // the first read was audited, but with a limit, a repetition can reach further
	for begun := 1; ; begun++ {
		if !l.share.TryGrow(l.expectRange(page, r.Query.Limit)) { // drop the page while waiting, and read it again afterwards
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

// sorted serves a sorted or filtered range, which requires its whole result to be in memory at once.
func (a *API) sorted(ctx context.Context, who policy.Principal, r core.RangeRequest, respond func(mvcc.Page) wireMessage) (wireMessage, error) {
	probe := r
	probe.Continues = true // only the read that follows is audited
	probe.Query.Measure = true
	if r.Query.Target == mvcc.SortByValue {
		probe.Query.KeysOnly = false // the sort holds the values
	}
	measured, err := a.core.Range(ctx, who, probe)
	if err != nil {
		return nil, err
	}

	l, err := a.reserve(ctx, measured.Size.Bytes+kvFields*measured.Size.Keys)
	if err != nil {
		return nil, err
	}

	r.Serializable = true // the probe has already caught up; never wait for a quorum while holding reserved memory
	page, err := a.core.Range(ctx, who, r)
	if err != nil {
		return nil, l.abort(err)
	}
	return a.encoded(ctx, l, respond(page))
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

// encoded encodes m into the memory that l has reserved, or returns m itself if m is small. l is nil
// if the response was not measured, or was small at that time. Such a response counts against the
// budget from the size at which a single key does.
func (a *API) encoded(ctx context.Context, l *largeResponse, m wireMessage) (wireMessage, error) {
	size := int64(m.wireSize())
	if l == nil && size < largeBytes {
		return m, nil
	}
	if size <= budget.SmallBytes { // for example, a transaction has taken its smaller branch
		l.drop()
		return m, nil
	}

	if l == nil {
		var err error
		if l, err = a.reserve(ctx, size); err != nil {
			return nil, err
		}
	}
	if err := l.add(m); err != nil {
		return nil, l.abort(err)
	}
	return l, nil
}

// reserveTxn reserves memory for what the response to a transaction can contain. It returns nil for a
// small response.
func (a *API) reserveTxn(ctx context.Context, who policy.Principal, t *state.Txn) (*largeResponse, error) {
	if t.MostKeys() <= maxUnmeasuredKeys {
		return nil, nil
	}
	return a.reserve(ctx, a.core.Measurements.Txn(ctx, who, t))
}

// maxUnmeasuredKeys is the number of keys that a transaction may return without being measured. It
// suffices for the writes of Kubernetes, and for locks, which read their own key and the owner's.
const maxUnmeasuredKeys = 2
