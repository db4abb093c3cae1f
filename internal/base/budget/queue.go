package budget

import (
	"cmp"
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
)

// This file orders the responses that wait. A response that fits passes those that do not. They
// cannot starve, because they take turns at the place outside the budget.

// waiter is a response that is waiting for a reservation.
type waiter struct {
	*Answer
	bytes   int64
	queue   *[]*waiter // Budget.continuing if the response already holds memory, or Budget.beginning
	granted chan struct{}
}

func (a *Answer) await(ctx context.Context, bytes int64) error {
	b, since := a.b, time.Now()
	w := a.enqueue(bytes)

	select {
	case <-w.granted:
		if turns.Late(ctx, since) {
			b.gaveUp()
		}
		return nil
	case <-ctx.Done():
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if !w.dequeueLocked() {
		return nil // The reservation was granted at the same time.
	}
	b.order.GaveUp(time.Now())
	b.refuseLocked(a, bytes)
	return ctx.Err()
}

func (a *Answer) enqueue(bytes int64) *waiter {
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()

	w := &waiter{Answer: a, bytes: bytes, queue: &b.beginning, granted: make(chan struct{})}
	if a.reserved > 0 {
		w.queue = &b.continuing
	}
	i, _ := slices.BinarySearchFunc(*w.queue, w, func(x, y *waiter) int { return cmp.Compare(x.number, y.number) })
	*w.queue = slices.Insert(*w.queue, i, w)
	a.waits++
	b.waited++

	b.scheduleCheckLocked()
	b.grantLocked()
	return w
}

// dequeueLocked reports whether w was still waiting.
func (w *waiter) dequeueLocked() bool {
	i := slices.Index(*w.queue, w)
	if i < 0 {
		return false
	}
	*w.queue = slices.Delete(*w.queue, i, i+1)
	w.waits--
	return true
}

func (b *Budget) gaveUp() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.order.GaveUp(time.Now())
}

// grantLocked serves all waiters that can be served.
func (b *Budget) grantLocked() {
	// A response that fits by now makes way for the next one that does not.
	if a := b.outside; a != nil && b.unread[a] && a.fitsLargeLocked(a.reserved) {
		a.setLocked(large, a.reserved)
	}

	for {
		w, p := b.nextLocked()
		if w == nil {
			return
		}

		begins := w.queue == &b.beginning
		if begins {
			b.begun[p]++
		}
		if p == outside {
			b.beginnerIsNext = !begins
		}
		w.dequeueLocked()
		w.takeLocked(p, w.bytes)
		close(w.granted)
	}
}

// nextLocked returns the waiter to serve next and its part, or nil.
func (b *Budget) nextLocked() (*waiter, part) {
	if len(b.continuing)+len(b.beginning) == 0 {
		return nil, 0
	}

	for _, p := range [...]part{outside, medium, large} {
		w := firstFor(p, b.continuing, false)
		// Responses that have begun go first, because they hold memory while they wait. For the
		// place outside the budget, they alternate with responses that could never begin otherwise.
		if w == nil || p == outside && b.beginnerIsNext {
			w = cmp.Or(b.beginnerForLocked(p), w)
		}
		if w != nil {
			return w, p
		}
	}
	return nil, 0
}

func (b *Budget) beginnerForLocked(p part) *waiter {
	if p == outside && b.outside != nil {
		return nil // This saves a search of a queue that can be long.
	}
	return firstFor(p, b.beginning, b.order.NewestFirst(time.Now(), b.begun[p]))
}

// firstFor returns the oldest or the newest waiter that can have its memory in p now, or nil.
func firstFor(p part, queue []*waiter, newest bool) *waiter {
	for i := range queue {
		w := queue[i]
		if newest {
			w = queue[len(queue)-1-i]
		}
		if p == medium && !w.isMediumLocked(w.reserved+w.bytes) {
			continue
		}
		if got, ok := w.placeLocked(w.bytes); ok && got == p {
			return w
		}
	}
	return nil
}
