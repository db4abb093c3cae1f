package turns

import (
	"container/heap"
	"container/list"
	"slices"
	"time"
)

// minorEvery is the number of choices in which the side without precedence gets one.
const minorEvery = 4

// A flow is a node in the tree of clients, hosts, connections and requests. It exists while it has
// work that waits or runs, and for lingerTime after its last turn. Queue.mu guards all flows.
type flow struct {
	parent   *flow
	key      any
	children map[any]*flow
	work     *Work // set only for a request

	works   int // that wait or run below the flow
	members int // works, and calls of retain
	running int
	limit   int           // of running
	known   bool          // the flow has had a turn
	used    time.Duration // time of its turns, counted from the parent's clock at the first turn
	last    time.Duration // time of its last turn
	ended   time.Time     // of a connection, the end of its last turn
	place   *list.Element // in parent.newcomers
	index   int           // in parent.regulars, or -1

	// The children that can start a turn are in newcomers or regulars.
	newcomers                list.List
	regulars                 flowHeap
	clock                    time.Duration // used, of the regular that was served last
	choices, newcomersServed uint

	// The waiting steps of a connection are also in steps. Its clock follows them, because a request
	// is never a regular.
	steps stepHeap
}

// child returns the child with the given key, and counts one more work in it.
func (f *flow) child(key any, limit int) *flow {
	c := f.children[key]
	if c == nil {
		c = &flow{parent: f, key: key, limit: limit, index: -1}
		if f.children == nil {
			f.children = map[any]*flow{}
		}
		f.children[key] = c
	}
	c.works++
	c.members++
	return c
}

// retain keeps f in the tree until a further call of leave.
func (f *flow) retain() {
	for ; f.parent != nil; f = f.parent {
		f.members++
	}
}

// leave removes a work from f and its ancestors, or undoes retain if works is 0.
func (f *flow) leave(works int) {
	for ; f.parent != nil; f = f.parent {
		f.works -= works
		if f.members--; f.members == 0 {
			delete(f.parent.children, f.key)
		}
	}
}

// ready reports whether f has work that may start.
func (f *flow) ready() bool {
	if f.work != nil {
		return f.work.state == waiting || f.work.state == away
	}
	return f.running < f.limit && f.newcomers.Len()+len(f.regulars) > 0
}

// belowLimits reports whether f and its ancestors may start another turn.
func (f *flow) belowLimits() bool {
	return f == nil || f.running < f.limit && f.parent.belowLimits()
}

// update corrects the places of f and its ancestors after a change.
func (f *flow) update() {
	for ; f.parent != nil; f = f.parent {
		p, ready := f.parent, f.ready()
		if f.place != nil && (!ready || f.known) {
			p.newcomers.Remove(f.place)
			f.place = nil
		}
		switch {
		case ready && f.index >= 0:
			heap.Fix(&p.regulars, f.index)
		case ready && f.known:
			f.used = max(f.used, p.clock) // idle time earns no credit
			heap.Push(&p.regulars, f)
		case ready && f.place == nil:
			f.place = p.newcomers.PushBack(f)
		case f.index >= 0:
			heap.Remove(&p.regulars, f.index)
		}
	}
}

// choose returns the work whose turn it is. f must be ready.
func (f *flow) choose(o *Order, now time.Time) *Work {
	for f.work == nil {
		f.choices++
		if len(f.regulars) > 0 && (f.newcomers.Len() == 0 || f.choices%minorEvery == 0) {
			f.clock = max(f.clock, f.regulars[0].used)
			f = f.regulars[0]
			continue
		}
		f = f.newcomer(o, now)
	}
	return f.work
}

// newcomer returns the newcomer whose turn it is. f must have a newcomer.
func (f *flow) newcomer(o *Order, now time.Time) *flow {
	next := f.newcomers.Front()
	if o.NewestFirst(now, f.newcomersServed) {
		next = f.newcomers.Back()
	}
	f.newcomersServed++
	return next.Value.(*flow)
}

// light reports whether f has no turn and little work.
func (f *flow) light() bool { return f.running == 0 && f.works <= f.limit }

// lightChild returns a child that is ready, and is light or a newcomer. It returns nil if there is none.
func (f *flow) lightChild(o *Order, now time.Time) *flow {
	if f.newcomers.Len() > 0 {
		return f.newcomer(o, now)
	}
	if i := slices.IndexFunc(f.regulars, (*flow).light); i >= 0 {
		return f.regulars[i]
	}
	return nil
}

// client returns the client of a request.
func (f *flow) client() *flow { return f.parent.parent.parent }

// count adds turns that have begun or ended, and their time, to f and its ancestors.
func (f *flow) count(turns int, used time.Duration) {
	for c := f; c != nil; c = c.parent {
		if !c.known && c.parent != nil {
			c.known, c.used = true, c.parent.clock
		}
		c.running += turns
		if c.used += used; turns < 0 {
			c.last = used
		}
	}
	f.update()
}

// flowHeap orders flows by the time that they will have used after another turn like their last.
type flowHeap []*flow

func (h flowHeap) Len() int           { return len(h) }
func (h flowHeap) Less(i, j int) bool { return h[i].used+h[i].last < h[j].used+h[j].last }

func (h flowHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *flowHeap) Push(x any) {
	f := x.(*flow)
	f.index = len(*h)
	*h = append(*h, f)
}

func (h *flowHeap) Pop() any {
	last := len(*h) - 1
	f := (*h)[last]
	(*h)[last], f.index = nil, -1
	*h = (*h)[:last]
	return f
}
