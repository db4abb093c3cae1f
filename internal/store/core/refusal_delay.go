package core

import (
	"context"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

const (
	delayWindow     = 200 * time.Millisecond
	promptPerWindow = 20   // refusals that are answered at once
	heldPerWindow   = 4096 // further refusals are not held, because each holds the memory of a request
)

// refusalDelay slows down clients that retry a bad password or token in a loop. A quick refusal
// invites the next attempt at once, and such a loop would otherwise use as much CPU as it can get.
// Requests with valid credentials are never delayed.
type refusalDelay struct {
	enabled bool

	mu    sync.Mutex // leaf lock
	until time.Time  // end of the current window
	count int
}

// hold is called before a bad credential is refused. During a flood, it waits for the end of the
// current window.
func (d *refusalDelay) hold(ctx context.Context) {
	if !d.enabled {
		return
	}
	now := time.Now()
	d.mu.Lock()
	if !now.Before(d.until) {
		d.until, d.count = now.Add(delayWindow), 0
	}
	d.count++
	held, rest := d.count > promptPerWindow && d.count <= promptPerWindow+heldPerWindow, d.until.Sub(now)
	d.mu.Unlock()
	if held {
		wait.For(ctx, rest)
	}
}

// DelayRefusal must be called before another package refuses a bad credential. It returns at once
// unless bad credentials are flooding the member.
func (c *Core) DelayRefusal(ctx context.Context) { c.delay.hold(ctx) }
