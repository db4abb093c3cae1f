package turns

import (
	"container/heap"
	"time"
)

// Work in steps leaves the queue after each step, and a request of its connection then takes the
// slot for a whole scan. No order of the queue can give such work more than one step for each scan.
// One step at a time therefore runs beside the turns, and only beside a turn of its own connection,
// so that a connection gets no time for which the queue has not chosen it.

// shorterBy is the factor by which a step must be shorter than another step to run beside it. Steps
// of similar length share the time well enough in the order of arrival.
const shorterBy = 4

// steps is the part of Work that records its steps. Queue.mu guards it while the work is in the queue.
type steps struct {
	yielded bool          // the work has ended a turn with Yield
	last    time.Duration // time of its last turn
	used    time.Duration // time of its turns, on the clock of conn
	conn    *flow
	queued  time.Time // when it entered conn.steps
	index   int       // in conn.steps, if inHeap is set
	inHeap  bool
}

func (w *Work) inSteps() bool { return w.stepwise || w.steps.yielded }

// offerStep makes w, which has begun to wait, a candidate to run beside a turn of its connection.
func (w *Work) offerStep(now time.Time) {
	s, conn := &w.steps, w.flow.parent
	if s.conn != conn {
		s.conn = conn
		s.used = 0
	}
	s.used = max(s.used, conn.clock) // idle time earns no credit

	if !w.inSteps() || s.last >= longTurn {
		return
	}
	if w.Caller.Limit != 0 {
		return // A step beside a turn would exceed the limit.
	}
	s.queued = now
	heap.Push(&conn.steps, w)
}

// withdrawStep undoes offerStep.
func (w *Work) withdrawStep() {
	if s := &w.steps; s.inHeap {
		heap.Remove(&s.conn.steps, s.index)
	}
}

// beginStep is like withdrawStep for work whose turn begins.
func (w *Work) beginStep() {
	if s := &w.steps; s.inHeap {
		s.conn.clock = max(s.conn.clock, s.conn.steps[0].steps.used)
	}
	w.withdrawStep()
}

// chooseStepLocked returns the step that may run beside the turns, or nil. Each connection that has
// a turn offers its step that has used the least time, and the step that has waited longest wins.
func (q *Queue) chooseStepLocked() (chosen *Work) {
	for _, turn := range q.running {
		offered := turn.flow.parent.steps
		if len(offered) == 0 {
			continue
		}
		w := offered[0]
		if turn.inSteps() && turn.steps.last <= shorterBy*w.steps.last {
			continue
		}
		if chosen == nil || w.steps.queued.Before(chosen.steps.queued) {
			chosen = w
		}
	}
	return chosen
}

// stepHeap orders work by the time that it will have used after another step like its last.
type stepHeap []*Work

func (h stepHeap) Len() int { return len(h) }

func (h stepHeap) Less(i, j int) bool {
	a, b := &h[i].steps, &h[j].steps
	return a.used+a.last < b.used+b.last
}

func (h stepHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].steps.index, h[j].steps.index = i, j
}

func (h *stepHeap) Push(x any) {
	w := x.(*Work)
	w.steps.index, w.steps.inHeap = len(*h), true
	*h = append(*h, w)
}

func (h *stepHeap) Pop() any {
	last := len(*h) - 1
	w := (*h)[last]
	w.steps.inHeap = false
	(*h)[last] = nil
	*h = (*h)[:last]
	return w
}
