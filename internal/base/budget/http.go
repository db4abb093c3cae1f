package budget

import (
	"context"
	"net/http"
	"sync"

	"holdfast.dev/holdfast/internal/base/turns"
)

// httpChunk is the size of each write of an HTTP response. The data counts as received when the
// write returns.
const httpChunk = 64 << 10

// request wraps the response to one HTTP request. Its reservation is released when the request
// ends.
type request struct {
	http.ResponseWriter
	b    *Budget
	ctx  context.Context
	read func(context.Context) Reader

	mu    sync.Mutex // a handler may use several goroutines
	share *Answer    // created on first use
}

func (q *request) shared() *Answer {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.share
}

type requestKey struct{}

// Handler wraps h so that OfRequest returns the request's Answer. The reader function returns a
// request's connection; if it returns nil, a slow client is not disconnected.
func (b *Budget) Handler(reader func(context.Context) Reader, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := &request{ResponseWriter: w, b: b, ctx: r.Context(), read: reader}
		defer func() {
			if share := q.shared(); share != nil {
				if r.Context().Err() != nil {
					b.gaveUp()
				}
				share.End()
			}
		}()
		h.ServeHTTP(q, r.WithContext(context.WithValue(r.Context(), requestKey{}, q)))
	})
}

// OfRequest returns the Answer for the HTTP request that ctx belongs to, or nil if there is none.
func OfRequest(ctx context.Context) *Answer {
	q, ok := ctx.Value(requestKey{}).(*request)
	if !ok {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.share == nil {
		var reader Reader
		if q.read != nil {
			reader = q.read(q.ctx)
		}
		q.share = q.b.BeginFor(turns.From(ctx), reader)
	}
	return q.share
}

// Write implements http.ResponseWriter.
func (q *request) Write(b []byte) (n int, err error) {
	share := q.shared()
	if share == nil {
		return q.ResponseWriter.Write(b)
	}
	share.Complete()
	for len(b) > 0 && err == nil {
		var m int
		m, err = q.ResponseWriter.Write(b[:min(len(b), httpChunk)])
		share.Taken(int64(m))
		n, b = n+m, b[m:]
	}

	if err != nil {
		q.b.mu.Lock()
		defer q.b.mu.Unlock()
		share.noteLeftLocked()
	}
	return n, err
}

// Flush implements http.Flusher.
func (q *request) Flush() {
	if f, ok := q.ResponseWriter.(http.Flusher); ok {
		f.Flush()
	}
}

// Unwrap returns the underlying ResponseWriter for http.ResponseController.
func (q *request) Unwrap() http.ResponseWriter { return q.ResponseWriter }
