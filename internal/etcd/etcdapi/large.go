package etcdapi

import (
	"cmp"
	"context"
	"runtime"
	"slices"

	"google.golang.org/grpc/mem"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// This file encodes large single-message responses. Large responses count against the member's
// memory budget. Memory is reserved before use and released incrementally as the client reads the
// response. Small responses do not use this code.

// largeBytes is the size of the pieces in which a response is read and encoded.
const largeBytes = budget.PieceBytes

// largeResponse is a large response that is already encoded.
type largeResponse struct {
	ctx     context.Context // the call's context, needed because encoding may wait for memory
	share   *budget.Answer
	credit  int64 // bytes reserved for future pieces
	first   int   // if not 0, the size of the first piece
	pieces  mem.BufferSlice
	open    *[]byte // the piece that is being filled
	piece   *budget.Piece
	size    int
	cleanup runtime.Cleanup // releases the memory if the call panics
}

func (a *API) newLarge(ctx context.Context) *largeResponse {
	share := budget.OfRequest(ctx) // non-nil if the call came through the gateway, except for a watch
	if share == nil {
		var reader budget.Reader
		if a.o.Reader != nil {
			reader = a.o.Reader(ctx)
		}
		share = a.o.Budget.BeginFor(turns.From(ctx), reader)
	}
	l := &largeResponse{ctx: ctx, share: share}
	l.cleanup = runtime.AddCleanup(l, (*budget.Answer).End, share)
	return l
}

// expect prepares l for a response of the given size, and returns the memory that the data and its
// encoding need.
func (l *largeResponse) expect(bytes int64) int64 {
	l.share.Sized()
	l.first = budget.PieceSize(int(min(bytes, largeBytes)))
	l.credit = 2*bytes + int64(l.first)
	if l.forGateway() {
		l.credit = l.piecesFor(bytes) + jsonFactor*bytes // the data is garbage before the JSON is built
	}
	return l.credit
}

// expectRange is like expect for a range that is encoded piece by piece, and begins with page. It
// estimates the size. A response that reserved only its first piece could run out of memory halfway,
// and would then wait while it holds memory that smaller responses could use.
func (l *largeResponse) expectRange(page mvcc.Page, limit int64) int64 {
	bytes := encodedSize(page.KVs)
	l.first = budget.PieceSize(int(bytes))

	keys := page.Count
	if limit > 0 {
		keys = min(keys, limit)
	}
	if rest := keys - int64(len(page.KVs)); page.More && rest > 0 {
		// Every budget treats all larger responses alike, so a wrong estimate need not grow further.
		bytes = min(bytes+rest*typicalSize(page.KVs), budget.DefaultBytes)
	}

	l.credit = l.piecesFor(bytes)
	if l.forGateway() {
		l.credit += jsonFactor * bytes
	}
	return l.credit
}

// typicalSize returns the median encoded size of a sample of kvs, or 0. Unlike the mean, the median
// ignores a few large values among many small values.
func typicalSize(kvs []mvcc.KV) int64 {
	const samples = 16
	if len(kvs) == 0 {
		return 0
	}

	var sizes []int
	for i := 0; i < len(kvs); i += len(kvs)/samples + 1 {
		sizes = append(sizes, sizeMessage(sizeKV(&kvs[i])))
	}
	slices.Sort(sizes)
	return int64(sizes[(len(sizes)-1)/2])
}

// piecesFor returns the memory of the pieces for an encoding of the given size.
func (l *largeResponse) piecesFor(bytes int64) int64 {
	if bytes <= int64(l.first) {
		return int64(l.first)
	}
	return bytes + int64(l.first)
}

// forGateway reports whether the reservation belongs to a request of the gateway, which releases it.
func (l *largeResponse) forGateway() bool { return budget.OfRequest(l.ctx) == l.share }

// ensureCapacity returns a buffer with capacity for n more bytes.
func (l *largeResponse) ensureCapacity(n int) (*[]byte, error) {
	if l.open != nil && cap(*l.open)-len(*l.open) >= n {
		return l.open, nil
	}
	l.finish()
	size := max(n, cmp.Or(l.first, largeBytes))
	l.first = 0
	if l.credit >= int64(size) {
		l.credit -= int64(size)
	} else if err := l.share.Grow(l.ctx, int64(size)); err != nil {
		return nil, err
	}
	l.open, l.piece = l.share.NewPiece(size)
	return l.open, nil
}

// finish closes the current piece and appends it to l.pieces.
func (l *largeResponse) finish() {
	if l.open != nil {
		l.size += len(*l.open)
		l.pieces = append(l.pieces, mem.NewBuffer(l.open, l.piece)) // pieces are never small, which matters because NewBuffer ignores the pool for small buffers
		l.open, l.piece = nil, nil
	}
}

// take returns the buffers to be sent.
func (l *largeResponse) take() mem.BufferSlice {
	l.cleanup.Stop()
	l.finish()
	pieces := l.pieces
	l.pieces = nil
	l.share.Release(l.credit)
	l.credit = 0
	l.share.Complete()
	return pieces
}

// drop releases all memory of a response that will not be sent.
func (l *largeResponse) drop() {
	l.cleanup.Stop()
	l.finish()
	l.pieces.Free()
	l.pieces = nil
	l.share.End()
}

// jsonFactor is the memory that the gateway needs to convert a response to JSON, as a multiple of
// the response size. The factor accounts for the wire encoding, the decoded message and the
// base64-encoded values.
const jsonFactor = 5

// forJSON returns the complete response for the gateway and reserves memory for converting it to
// JSON. The gateway releases the memory when its request completes.
func (l *largeResponse) forJSON() ([]byte, error) {
	l.cleanup.Stop()
	l.finish()
	defer func() {
		l.pieces.Free()
		l.pieces = nil
		if !l.forGateway() {
			l.share.End()
		}
	}()

	missing := jsonFactor*int64(l.size) - l.credit
	l.credit = 0
	if missing <= 0 {
		l.share.Release(-missing)
	} else if err := l.share.Grow(l.ctx, missing); err != nil {
		return nil, err
	}
	return l.appendWire(make([]byte, 0, l.size)), nil
}

// abort releases the memory that was reserved for a failed call, and returns err.
func (l *largeResponse) abort(err error) error {
	if l != nil {
		l.drop()
	}
	return err
}

func (l *largeResponse) wireSize() int {
	l.finish()
	return l.size
}

func (l *largeResponse) appendWire(b []byte) []byte {
	l.finish()
	for _, p := range l.pieces {
		b = append(b, p.ReadOnlyData()...)
	}
	return b
}

// raw appends the n bytes produced by write.
func (l *largeResponse) raw(n int, write func([]byte) []byte) error {
	if n == 0 {
		return nil
	}
	b, err := l.ensureCapacity(n)
	if err == nil {
		*b = write(*b)
	}
	return err
}

func (l *largeResponse) kvs(field byte, kvs []mvcc.KV) error {
	for i := range kvs {
		b, err := l.ensureCapacity(sizeMessage(sizeKV(&kvs[i])))
		if err != nil {
			return err
		}
		*b = appendKV(*b, field, &kvs[i])
	}
	return nil
}

// add appends the encoding of m. It produces the same bytes as m.appendWire.
func (l *largeResponse) add(m wireMessage) error {
	switch m := m.(type) {
	case *rangeResponse:
		return l.addRange(m)
	case *rangeStreamResponse:
		n := m.rangeResponse.wireSize()
		if err := l.raw(sizeMessage(n)-n, func(b []byte) []byte { return appendMessageHead(b, 1, n) }); err != nil {
			return err
		}
		return l.addRange(&m.rangeResponse)
	case *watchResponse:
		if err := l.raw(m.headSize(), m.appendHead); err != nil {
			return err
		}
		for _, part := range m.events {
			if err := l.raw(len(part), func(b []byte) []byte { return append(b, part...) }); err != nil {
				return err
			}
		}
		return nil
	case *deleteResponse:
		head := deleteResponse{header: m.header, deleted: m.deleted}
		if err := l.raw(head.wireSize(), head.appendWire); err != nil {
			return err
		}
		return l.kvs(3, m.prev)
	case *txnResponse:
		head := txnResponse{header: m.header, succeeded: m.succeeded}
		if err := l.raw(head.wireSize(), head.appendWire); err != nil {
			return err
		}
		for i := range m.responses {
			if err := l.addOp(&m.responses[i]); err != nil {
				return err
			}
		}
		return nil
	}
	return l.raw(m.wireSize(), m.appendWire)
}

func (l *largeResponse) addRange(m *rangeResponse) error {
	if !m.noHeader {
		n := m.header.size()
		if err := l.raw(sizeMessage(n), func(b []byte) []byte { return m.header.appendField(b, n) }); err != nil {
			return err
		}
	}
	if err := l.kvs(2, m.kvs); err != nil {
		return err
	}
	tail := rangeResponse{noHeader: true, more: m.more, count: m.count}
	return l.raw(tail.wireSize(), tail.appendWire)
}

func (l *largeResponse) addOp(w *wireOp) error {
	n := w.messageSize()
	head := appendMessageHead(make([]byte, 0, 16), 3, n)
	if w.field != 0 {
		head = appendMessageHead(head, w.field, w.size)
	}
	if err := l.raw(len(head), func(b []byte) []byte { return append(b, head...) }); err != nil || w.field == 0 {
		return err
	}
	return l.add(w.wireMessage)
}
