package core

import (
	"cmp"
	"container/heap"
	"context"
	"maps"
	"slices"
)

// requestCost is the number of bytes that take about as long to replicate and apply as an empty
// request does. The cost of a request is its size plus requestCost.
const requestCost = 2 << 10

func (w *waiter) cost() int64 { return w.size + requestCost }

// A flow holds the requests of one connection, which are proposed in their order of arrival.
type flow struct {
	queue    []*waiter // the requests from head on have not been proposed
	head     int
	load     int64 // cost of the unanswered requests, whether queued or in flight
	internal bool
	place    [2]int // indexes in fairQueue.heaps while a request is queued
}

// internalFlow is the key of the flow of internal proposals. No later request overtakes them, or
// the expiry of a lease could revoke a new lease with the same ID. Their sources limit their rate.
type internalFlow struct{}

// flowOf returns the key of a request's flow. Callers without a connection share one flow.
func (b *base) flowOf(ctx context.Context) any {
	if conn := b.Callers.of(ctx).Connection; conn != nil {
		return conn
	}
	return ctx.Value(remoteKey{})
}

func (f *flow) queued() []*waiter { return f.queue[f.head:] }

// fairQueue decides which request is proposed next. The flow with the lowest load goes first. For
// every byte that overtakes, one byte is proposed in the order of arrival, so no flow starves.
type fairQueue struct {
	flows    map[any]*flow
	heaps    [2]flowHeap // the flows that have queued requests, in both orders
	length   int
	arrivals uint64
	owed     int64 // cost that has overtaken the oldest requests and has not been made up for
}

// The orders of a flowHeap.
const (
	byLoad = iota
	byArrival
)

func newFairQueue() fairQueue {
	return fairQueue{flows: map[any]*flow{}, heaps: [2]flowHeap{{order: byLoad}, {order: byArrival}}}
}

// flow returns the flow of a connection.
func (q *fairQueue) flow(conn any) *flow {
	f := q.flows[conn]
	if f == nil {
		f = &flow{internal: conn == internalFlow{}}
		q.flows[conn] = f
	}
	return f
}

// forgetIdle drops the flows that have no unanswered requests.
func (q *fairQueue) forgetIdle() {
	maps.DeleteFunc(q.flows, func(_ any, f *flow) bool { return f.load == 0 })
}

// add queues a new request.
func (q *fairQueue) add(f *flow, w *waiter) {
	q.arrivals++
	w.flow, w.arrival = f, q.arrivals
	q.addLoad(f, w.cost())
	q.insert(w, len(f.queued()))
}

// requeue returns a request to its original place in its flow.
func (q *fairQueue) requeue(w *waiter) {
	i, _ := slices.BinarySearchFunc(w.flow.queued(), w, func(a, b *waiter) int { return cmp.Compare(a.arrival, b.arrival) })
	q.insert(w, i)
}

func (q *fairQueue) insert(w *waiter, i int) {
	f := w.flow
	f.queue = slices.Insert(f.queue, f.head+i, w)
	q.length++
	for order := range q.heaps {
		if len(f.queued()) == 1 {
			heap.Push(&q.heaps[order], f)
		} else if i == 0 {
			heap.Fix(&q.heaps[order], f.place[order])
		}
	}
}

func (q *fairQueue) addLoad(f *flow, cost int64) {
	if f.load += cost; len(f.queued()) > 0 {
		heap.Fix(&q.heaps[byLoad], f.place[byLoad])
	}
}

// first returns the first request in an order. The queue must not be empty.
func (q *fairQueue) first(order int) *waiter { return q.heaps[order].flows[0].queued()[0] }

// next returns the request whose turn it is. The queue must not be empty.
func (q *fairQueue) next() *waiter {
	if oldest := q.first(byArrival); q.owed >= oldest.cost() {
		return oldest
	}
	return q.first(byLoad)
}

// charge records that w, which next has returned, uses its turn.
func (q *fairQueue) charge(w *waiter) {
	if w == q.first(byArrival) {
		q.owed = max(q.owed-w.cost(), 0)
	} else {
		q.owed += w.cost()
	}
}

// remove dequeues w, which must be the first request of its flow. The flow's load is unchanged.
func (q *fairQueue) remove(w *waiter) {
	f := w.flow
	if len(f.queued()) == 1 {
		for order := range q.heaps {
			heap.Remove(&q.heaps[order], f.place[order])
		}
	}
	f.queue[f.head] = nil
	if f.head++; 2*f.head >= len(f.queue) {
		f.queue, f.head = slices.Delete(f.queue, 0, f.head), 0
	}
	if len(f.queued()) > 0 {
		for order := range q.heaps {
			heap.Fix(&q.heaps[order], f.place[order])
		}
	}
	if q.length--; q.length == 0 {
		q.owed = 0
	}
}

// removeWhile dequeues requests from the front of every flow for as long as they match.
func (q *fairQueue) removeWhile(match func(*waiter) bool) (removed []*waiter) {
	for _, f := range q.heaps[byArrival].flows {
		for _, w := range f.queued() {
			if !match(w) {
				break
			}
			removed = append(removed, w)
		}
	}
	for _, w := range removed {
		q.remove(w)
	}
	return removed
}

// flowHeap implements heap.Interface.
type flowHeap struct {
	order int
	flows []*flow
}

func (h *flowHeap) Len() int { return len(h.flows) }

func (h *flowHeap) Less(i, j int) bool {
	a, b := h.flows[i], h.flows[j]
	switch {
	case h.order == byLoad && a.internal != b.internal:
		return a.internal
	case h.order == byLoad && a.load != b.load:
		return a.load < b.load
	}
	return a.queue[a.head].arrival < b.queue[b.head].arrival
}

func (h *flowHeap) Swap(i, j int) {
	h.flows[i], h.flows[j] = h.flows[j], h.flows[i]
	h.flows[i].place[h.order], h.flows[j].place[h.order] = i, j
}

func (h *flowHeap) Push(x any) {
	f := x.(*flow)
	f.place[h.order] = len(h.flows)
	h.flows = append(h.flows, f)
}

func (h *flowHeap) Pop() any {
	last := len(h.flows) - 1
	f := h.flows[last]
	h.flows = slices.Delete(h.flows, last, last+1)
	return f
}
