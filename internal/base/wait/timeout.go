package wait

import (
	"context"
	"net/http/httptrace"
	"sync"
	"time"
)

// WithTimeout is like context.WithTimeout for requests to the given URLs or HOST:PORT addresses, but
// does not count the time of their lookups. Unlike with AllowLookup, a dead host whose name resolves
// at once costs only d.
func WithTimeout(parent context.Context, d time.Duration, addresses ...string) (context.Context, context.CancelFunc) {
	lookups := AllowLookups(addresses, 0)
	outer, cancel := context.WithTimeout(parent, d+2*lookups) // two requests may follow each other
	if lookups == 0 {
		return outer, cancel
	}
	c := &pausingContext{done: make(chan struct{}), left: d, since: time.Now()}
	c.Context = httptrace.WithClientTrace(outer, &httptrace.ClientTrace{
		DNSStart: func(httptrace.DNSStartInfo) { c.countLookups(1) },
		DNSDone:  func(httptrace.DNSDoneInfo) { c.countLookups(-1) },
	})
	c.timer = time.AfterFunc(d, func() { c.end(context.DeadlineExceeded) })
	context.AfterFunc(outer, func() { c.end(outer.Err()) })
	return c, func() {
		c.timer.Stop()
		c.end(context.Canceled)
		cancel()
	}
}

// pausingContext expires with a timer that stands still during lookups.
type pausingContext struct {
	context.Context
	done  chan struct{}
	timer *time.Timer

	mu      sync.Mutex
	err     error
	lookups int           // in progress
	left    time.Duration // on the timer at the time since
	since   time.Time
}

// Done implements context.Context.
func (c *pausingContext) Done() <-chan struct{} { return c.done }

// Err implements context.Context.
func (c *pausingContext) Err() error { return c.end(c.Context.Err()) }

// end ends the context unless err is nil, and returns the first error that has ended it.
func (c *pausingContext) end(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil && err != nil {
		c.err = err
		close(c.done)
	}
	return c.err
}

func (c *pausingContext) countLookups(delta int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lookups == 0 {
		c.timer.Stop()
		c.left -= time.Since(c.since)
	}
	if c.lookups += delta; c.lookups == 0 && c.err == nil {
		c.since = time.Now()
		c.timer.Reset(c.left)
	}
}
