package dnsapi

import (
	"context"
	"sync"
	"time"
)

// deadline is a context with a deadline that starts its timer only when a caller waits for it. Most
// queries are answered from memory and never wait.
type deadline struct {
	at time.Time

	mu     sync.Mutex
	ctx    context.Context    // the parent until Done is called, and then a child with the deadline
	cancel context.CancelFunc // nil until Done is called
	ended  bool               // release was called
}

// limit returns the context for one query. The caller must release it.
func (s *Server) limit(ctx context.Context) *deadline {
	return &deadline{ctx: ctx, at: time.Now().Add(max(queryTime, 2*s.o.RecursorTime))}
}

// current returns the underlying context. It starts the timer if the caller will wait, or if the
// context has ended.
func (d *deadline) current(waits bool) context.Context {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cancel == nil && (waits || d.ended) {
		d.ctx, d.cancel = context.WithDeadline(d.ctx, d.at)
		if d.ended {
			d.cancel()
		}
	}
	return d.ctx
}

// Deadline implements context.Context.
func (d *deadline) Deadline() (time.Time, bool) {
	if at, ok := d.current(false).Deadline(); ok && at.Before(d.at) {
		return at, true
	}
	return d.at, true
}

// Done implements context.Context.
func (d *deadline) Done() <-chan struct{} { return d.current(true).Done() }

// Err implements context.Context.
func (d *deadline) Err() error { return d.current(time.Until(d.at) <= 0).Err() }

// Value implements context.Context.
func (d *deadline) Value(key any) any { return d.current(false).Value(key) }

// release cancels the context.
func (d *deadline) release() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ended = true; d.cancel != nil {
		d.cancel()
	}
}
