package core

import (
	"context"
	"errors"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	delayWindow   = 200 * time.Millisecond
	promptBad     = 20   // bad credentials per window that are refused at once
	promptDenials = 50   // denials per window, caller and action that are answered at once
	heldPerWindow = 4096 // further refusals are not held, because each holds the memory of a request
)

// refusalDelay slows down clients that retry a refused request in a loop. A quick refusal invites
// the next attempt at once, and such a loop would otherwise use as much CPU as it can get. Permitted
// requests are never delayed.
type refusalDelay struct {
	enabled bool

	mu     sync.Mutex // leaf lock
	until  time.Time  // end of the current window
	counts map[denial]int
	held   int
}

// denial identifies a caller and the action that it was denied. The zero value stands for all bad
// credentials.
type denial struct {
	certificate         policy.Certificate
	user, token, action string
}

// hold is called before a bad credential is refused.
func (d *refusalDelay) hold(ctx context.Context) { d.count(ctx, denial{}, promptBad) }

// count counts a refusal. If the window has had more than prompt such refusals, count waits for the
// end of the window.
func (d *refusalDelay) count(ctx context.Context, key denial, prompt int) {
	if !d.enabled {
		return
	}
	now := time.Now()
	d.mu.Lock()
	if !now.Before(d.until) {
		d.until, d.counts, d.held = now.Add(delayWindow), map[denial]int{}, 0
	}
	d.counts[key]++
	held, rest := d.counts[key] > prompt && d.held < heldPerWindow, d.until.Sub(now)
	if held {
		d.held++
	}
	d.mu.Unlock()
	if held {
		turns.From(ctx).Yield()
		wait.For(ctx, rest)
	}
}

// DelayRefusal must be called before another package refuses a bad credential. It returns at once
// unless bad credentials are flooding the member.
func (c *Core) DelayRefusal(ctx context.Context) { c.delay.hold(ctx) }

// refusedSlowly is like refused, but delays a caller that is denied in a loop. The caller must not
// hold a lock or the state machine.
func (b *base) refusedSlowly(ctx context.Context, who policy.Principal, action string, err error) {
	b.refused(who, action, err)
	if errors.Is(err, state.ErrPermissionDenied) || errors.Is(err, fault.ErrUserEmpty) {
		certificate, _ := who.Certificate()
		b.delay.count(ctx, denial{certificate, who.User(), who.Token(), action}, promptDenials)
	}
}
