package turns

import (
	"context"
	"time"
)

const (
	overloadTime = time.Second // how long a caller that has given up indicates an overload
	oldestEvery  = 8           // under overload, one of this many choices serves the oldest waiter
)

// Order decides from which end a queue is served. The order of arrival has the shortest longest
// wait. But once callers give up, the oldest waiter is about to give up too, and every answer would
// arrive too late. The newest waiter then goes first, except for a share that prevents starvation.
//
// The zero value is ready to use. An Order is not safe for concurrent use.
type Order struct{ until time.Time }

// GaveUp records that a caller has left without an answer, or is Late.
func (o *Order) GaveUp(now time.Time) { o.until = now.Add(overloadTime) }

// NewestFirst reports whether a queue that has served the given number of waiters serves its newest
// waiter next.
func (o *Order) NewestFirst(now time.Time, served uint) bool {
	return now.Before(o.until) && served%oldestEvery != oldestEvery-1
}

// Late reports whether a caller that has waited since the given time has used more than half of the
// time until its deadline. Its answer may then be useless, although it has not given up yet.
func Late(ctx context.Context, since time.Time) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Since(since) > time.Until(deadline)
}
