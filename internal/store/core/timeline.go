package core

import (
	"container/heap"
	"time"
)

// timer is an element of a timeline. It holds a time and a value.
type timer[V any] struct {
	at    time.Time
	order uint64 // breaks ties between timers with the same time
	pos   int    // index in the heap, or -1 if not in the timeline
	value V
}

// pending reports whether the timer is still in its timeline, that is, it has neither fired nor
// been removed.
func (t *timer[V]) pending() bool { return t.pos >= 0 }

// timeline is a set of timers ordered by time. It is not safe for concurrent use.
type timeline[V any] struct {
	timers  timers[V]
	counter uint64
}

// add adds a timer, which must not be in a timeline.
func (l *timeline[V]) add(t *timer[V]) {
	l.counter++
	t.order = l.counter
	heap.Push(&l.timers, t)
}

// move changes the time of a timer.
func (l *timeline[V]) move(t *timer[V], at time.Time) {
	t.at = at
	heap.Fix(&l.timers, t.pos)
}

// remove removes a timer, if it is in the timeline.
func (l *timeline[V]) remove(t *timer[V]) {
	if t.pending() {
		heap.Remove(&l.timers, t.pos)
	}
}

// due removes and returns the earliest timer if it is due, and otherwise returns nil.
func (l *timeline[V]) due(now time.Time) *timer[V] {
	if len(l.timers) == 0 || now.Before(l.timers[0].at) {
		return nil
	}
	return heap.Pop(&l.timers).(*timer[V])
}

// someDue returns up to limit timers that are due, without removing them. They are those nearest to the
// top of the heap, and so include the earliest timer.
func (l *timeline[V]) someDue(now time.Time, limit int) (due []*timer[V]) {
	visit := func(pos int) {
		if len(due) < limit && pos < len(l.timers) && !now.Before(l.timers[pos].at) {
			due = append(due, l.timers[pos])
		}
	}
	visit(0)
	for i := 0; i < len(due); i++ {
		visit(2*due[i].pos + 1)
		visit(2*due[i].pos + 2)
	}
	return due
}

// timers is the heap of a timeline.
type timers[V any] []*timer[V]

// Len implements heap.Interface.
func (h timers[V]) Len() int { return len(h) }

// Less implements heap.Interface.
func (h timers[V]) Less(i, j int) bool {
	if h[i].at.Equal(h[j].at) {
		return h[i].order < h[j].order
	}
	return h[i].at.Before(h[j].at)
}

// Swap implements heap.Interface.
func (h timers[V]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].pos, h[j].pos = i, j
}

// Push implements heap.Interface.
func (h *timers[V]) Push(x any) {
	t := x.(*timer[V])
	t.pos = len(*h)
	*h = append(*h, t)
}

// Pop implements heap.Interface.
func (h *timers[V]) Pop() any {
	old := *h
	n := len(old)
	t := old[n-1]
	old[n-1] = nil
	*h = old[:n-1]
	t.pos = -1
	return t
}
