package replica

import (
	"slices"
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/wait"
)

// event is a unit of work for the loop. Exactly one field other than link and size is set.
type event struct {
	message   *pb.Message // from another member
	forward   *Forward    // from another member; To is the sender
	link      *link       // the link on which forward arrived and on which its response is sent
	answer    *Answer     // from the leader; To is the sender
	appended  *pb.Message
	installed *installed
	applied   *applied
	do        func()
	size      int // bytes that count against the mailbox's limit
}

// mailbox is the loop's event queue. When it is full, put blocks for events from other members. It
// never blocks for local events, whose number is bounded by the work that the loop has dispatched.
type mailbox struct {
	notify chan struct{} // holds a token while the mailbox is not empty

	mu      sync.Mutex
	notFull sync.Cond
	events  []event
	bytes   int
	closed  bool
}

// mailboxBytes limits the total size of queued messages from other members.
const mailboxBytes = 64 << 20

func newMailbox() *mailbox {
	b := &mailbox{notify: make(chan struct{}, 1)}
	b.notFull.L = &b.mu
	return b
}

// put adds an event. It returns false if the mailbox is closed.
func (b *mailbox) put(e event) bool {
	b.mu.Lock()
	for e.size > 0 && b.bytes > mailboxBytes && !b.closed {
		b.notFull.Wait()
	}
	if b.closed {
		b.mu.Unlock()
		return false
	}
	b.events = append(b.events, e)
	b.bytes += e.size
	b.mu.Unlock()
	b.wake()
	return true
}

func (b *mailbox) wake() { wait.Signal(b.notify) }

// take removes and returns all events. The mailbox reuses buf for subsequent events.
func (b *mailbox) take(buf []event) []event {
	clear(buf)
	b.mu.Lock()
	defer b.mu.Unlock()
	events := b.events
	b.events, b.bytes = buf[:0], 0
	b.notFull.Broadcast()
	return events
}

func (b *mailbox) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.notFull.Broadcast()
}

// queue passes work from the loop to one worker. Adding work never blocks. The queue is unbounded
// because raft already limits the work in flight.
type queue[T any] struct {
	mu     sync.Mutex
	ready  sync.Cond
	items  []T
	closed bool
}

func newQueue[T any]() *queue[T] {
	q := new(queue[T])
	q.ready.L = &q.mu
	return q
}

func (q *queue[T]) put(items ...T) {
	q.mu.Lock()
	q.items = append(q.items, items...)
	q.mu.Unlock()
	q.ready.Signal()
}

// take waits for work and returns all queued items. The queue reuses buf for subsequent items. If
// the queue is closed, ok is false and any remaining items are dropped.
func (q *queue[T]) take(buf []T) (items []T, ok bool) {
	clear(buf)
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.items) == 0 && !q.closed {
		q.ready.Wait()
	}
	if q.closed {
		return nil, false
	}
	items, q.items = q.items, buf[:0]
	return items, true
}

// poll returns at most n items without waiting.
// Only Stepper calls it, in the simulation.
func (q *queue[T]) poll(n int) []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	items := slices.Clone(q.items[:min(n, len(q.items))])
	q.items = slices.Delete(q.items, 0, len(items))
	return items
}

// len returns the number of items. Only Stepper calls it, in the simulation.
func (q *queue[T]) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.items)
}

func (q *queue[T]) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.ready.Broadcast()
}
