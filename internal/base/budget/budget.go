// Package budget limits the memory used by large responses that are sent as a single message. Such
// a response stays in memory until the client has received it. Clients can be slow, so without a
// limit the pending responses could exhaust the process's memory.
//
// The rules, in order of precedence, are:
//   - A response reserves bytes as it grows, before it allocates the memory. No response waits
//     while the budget has capacity.
//   - Reservations are granted in the order in which the responses began. Only a few responses are
//     built concurrently, and they take priority over responses that have not started, so that they
//     can finish. If waiting callers give up, responses start in the order of [turns.Order].
//   - Responses of medium size have a share of their own, so that they do not wait behind large
//     responses or stalled clients. A client that holds other responses can fill only two thirds of
//     that share, and such a connection only one third.
//   - A response that is larger than the whole budget is built alone: the oldest response may
//     exceed the budget once all finished responses have been read. Peak usage is therefore the
//     budget plus one response.
//   - While any response is waiting, each client must read at least Pace bytes of a finished
//     response, or all that remains, in every PaceWindow. The connection of a slower client is
//     closed. A client with several responses may read them in any order, unless it reads a whole
//     budget's worth from the others while one makes no progress. While no response is waiting,
//     clients may read at any speed.
//
// Budget.mu and regionPool.mu are leaf locks. Neither is held while a connection is closed.
package budget

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
)

// Default values for Options.
const (
	DefaultBytes      = 256 << 20
	DefaultPace       = 4 << 20
	DefaultPaceWindow = 10 * time.Second
)

// Options configures a Budget. Zero fields select the defaults.
type Options struct {
	Bytes       int64
	MediumBytes int64 // in addition to Bytes; defaults to none
	Pace        int64
	PaceWindow  time.Duration
	MaxBuilding int                                    // responses built concurrently; defaults to the most concurrent turns
	Now         func() time.Time                       // defaults to time.Now
	After       func(d time.Duration) <-chan time.Time // defaults to time.After
}

// Budget is a member's memory budget for large responses. It is safe for concurrent use.
type Budget struct {
	o     Options
	spare regionPool

	mu          sync.Mutex
	used        int64
	last        uint64 // sequence number of the latest response
	mediumUsed  int64
	held        map[any]int64 // bytes by Answer.owners
	building    []*Answer
	unread      map[*Answer]bool
	waiting     []*waiter // sorted in grant order
	order       turns.Order
	begun       uint // responses that have started after a wait
	lastCheck   time.Time
	lastGC      time.Time // time of the last forced garbage collection, or when the first waiter arrived
	disconnects uint64
	waited      uint64
}

// waiter is a response that is waiting for a reservation.
type waiter struct {
	*Answer
	bytes   int64
	begins  bool // the response has not reserved anything yet
	granted chan struct{}
}

// compare orders waiters. Responses that already hold a reservation come first, because an older
// response that has not started may be waiting for exactly those responses to finish.
func (w *waiter) compare(x *waiter) int {
	if w.begins != x.begins {
		if x.begins {
			return -1
		}
		return 1
	}
	return cmp.Compare(w.number, x.number)
}

// Reader is the connection to the client that receives a response.
type Reader interface {
	Close() error // closes the connection
	Closed() bool // reports whether either end has closed it
}

// reading counts the bytes that one client has received across all of its responses.
type reading struct{ taken int64 }

// Answer is one response's share of the budget. Create it with Begin.
type Answer struct {
	b      *Budget
	number uint64
	reader Reader // nil if the connection cannot be closed
	owners []any  // the client and the connection, if they are known

	// Guarded by b.mu.
	pieces       map[*Piece]bool // the pieces counted in reserved
	reserved     int64
	taken        int64 // bytes that the reader has received
	all          *reading
	since        time.Time
	mark         int64 // value of taken at the start of the window
	allAt        int64 // value of all.taken at the start of the window
	sized        bool  // see Sized
	medium       bool  // the reservation counts toward Budget.mediumUsed
	complete     bool
	slow         bool // the client is too slow and is disconnected if it is still slow after a garbage collection
	disconnected bool // the client was disconnected
}

// ForLimit returns the options for a process with the given memory limit, which may be 0.
func ForLimit(limit int64) Options {
	total := min(cmp.Or(limit/4, DefaultBytes), DefaultBytes)
	return Options{Bytes: total - total/4, MediumBytes: total / 4}
}

// New returns an empty budget.
func New(o Options) *Budget {
	o.Bytes, o.Pace = cmp.Or(o.Bytes, DefaultBytes), cmp.Or(o.Pace, DefaultPace)
	o.PaceWindow, o.MaxBuilding = cmp.Or(o.PaceWindow, DefaultPaceWindow), cmp.Or(o.MaxBuilding, turns.MostTurns(runtime.GOMAXPROCS(0)))
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.After == nil {
		o.After = time.After
	}
	return &Budget{o: o, unread: map[*Answer]bool{}, held: map[any]int64{}}
}

// Stats holds monitoring statistics.
type Stats struct {
	Bytes, Used int64
	Waiting     int
	Waited, Cut uint64 // totals since startup
}

// Stats returns the current statistics.
func (b *Budget) Stats() Stats {
	b.mu.Lock()
	defer b.mu.Unlock()
	return Stats{Bytes: b.o.Bytes + b.o.MediumBytes, Used: b.used + b.mediumUsed, Waiting: len(b.waiting), Waited: b.waited, Cut: b.disconnects}
}

// Begin returns a new Answer with no reservation. The caller must call End, unless it releases
// everything with Release.
func (b *Budget) Begin(reader Reader) *Answer {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last++
	a := &Answer{b: b, number: b.last, reader: reader, all: new(reading)}
	if r, ok := reader.(interface{ Caller() turns.Caller }); ok {
		c := r.Caller()
		a.owners = []any{cmp.Or(c.Client, c.Host), c.Connection}
	}
	return a
}

// Sized states that the response reserves its memory all at once. It then does not count toward
// MaxBuilding, and may wait for a quorum while it holds memory.
func (a *Answer) Sized() {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	a.sized = true
}

// Reserved returns the number of bytes that the response has reserved.
func (a *Answer) Reserved() int64 {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	return a.reserved
}

// TryGrow reserves bytes if that is possible without waiting.
func (a *Answer) TryGrow(bytes int64) bool {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	return a.takeMediumLocked(bytes) || len(a.b.waiting) == 0 && a.b.takeLocked(a, bytes)
}

// Grow reserves bytes, waiting until they are available or ctx is done. If the work of ctx has a turn,
// the turn pauses during the wait. After an error, the caller must still call End.
func (a *Answer) Grow(ctx context.Context, bytes int64) error {
	if a.TryGrow(bytes) {
		return nil
	}
	work := turns.From(ctx)
	paused := work.Pause()
	work.Waiting()
	if err := a.await(ctx, bytes); err != nil || !paused {
		return err
	}
	return work.Take(ctx)
}

func (a *Answer) await(ctx context.Context, bytes int64) error {
	b := a.b
	w := &waiter{Answer: a, bytes: bytes, granted: make(chan struct{})}
	b.mu.Lock()
	if len(b.waiting) == 0 { // clients must keep up the minimum pace from now on
		now := b.o.Now()
		b.lastGC = now
		for x := range b.unread {
			x.markLocked(now)
		}
	}
	w.begins = !slices.Contains(b.building, a)
	i, _ := slices.BinarySearchFunc(b.waiting, w, (*waiter).compare)
	b.waiting = slices.Insert(b.waiting, i, w)
	b.waited++
	b.grantLocked()
	b.mu.Unlock()
	for since := time.Now(); ; {
		select {
		case <-w.granted:
			if turns.Late(ctx, since) {
				b.gaveUp()
			}
			return nil
		case <-ctx.Done():
			b.mu.Lock()
			defer b.mu.Unlock()
			if i := slices.Index(b.waiting, w); i >= 0 {
				b.waiting = slices.Delete(b.waiting, i, i+1)
				b.order.GaveUp(b.o.Now())
				b.grantLocked()
				return ctx.Err()
			}
			return nil
		case <-b.o.After(b.o.PaceWindow / 10):
			b.enforcePace()
		}
	}
}

func (b *Budget) gaveUp() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.order.GaveUp(b.o.Now())
}

// takeLocked reserves bytes for a if the rules allow it now.
func (b *Budget) takeLocked(a *Answer, bytes int64) bool {
	begins := !a.complete && !slices.Contains(b.building, a)
	if begins && !a.sized && b.growingLocked() >= b.o.MaxBuilding {
		return false
	}
	if b.used+bytes > b.o.Bytes {
		first := len(b.building) == 0 || !begins && b.building[0] == a
		if !first || b.largeUnreadLocked() {
			return false
		}
	}
	if begins {
		b.building = append(b.building, a)
		slices.SortFunc(b.building, func(x, y *Answer) int { return cmp.Compare(x.number, y.number) })
		for _, w := range b.waiting { // a response may be waiting in several calls
			w.begins = w.begins && w.Answer != a
		}
		slices.SortStableFunc(b.waiting, (*waiter).compare)
	}
	if held := a.reserved; a.medium { // the response has outgrown its share
		a.addLocked(-held)
		a.medium, bytes = false, held+bytes
	}
	a.addLocked(bytes)
	return true
}

// largeUnreadLocked reports whether a finished response holds memory outside the share for medium
// responses.
func (b *Budget) largeUnreadLocked() bool {
	for a := range b.unread {
		if !a.medium {
			return true
		}
	}
	return false
}

// growingLocked returns the number of responses that count toward MaxBuilding.
func (b *Budget) growingLocked() (n int) {
	for _, a := range b.building {
		if !a.sized {
			n++
		}
	}
	return n
}

func (b *Budget) grantLocked() {
	for len(b.waiting) > 0 {
		w := b.waiting[0]
		begins := w.begins
		if begins && b.order.NewestFirst(b.o.Now(), b.begun) {
			w = b.waiting[len(b.waiting)-1]
		}
		if !b.takeLocked(w.Answer, w.bytes) {
			return
		}
		if begins {
			b.begun++
		}
		close(w.granted)
		b.waiting = slices.DeleteFunc(b.waiting, func(x *waiter) bool { return x == w }) // takeLocked may have changed its position
	}
}

// Complete marks the response as complete. After Complete is called, the client is expected to read
// the response.
func (a *Answer) Complete() {
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.complete {
		return
	}
	a.complete = true
	b.stopBuildingLocked(a)
	if a.reserved > 0 {
		for x := range b.unread {
			if a.reader != nil && x.reader == a.reader {
				a.all = x.all
			}
		}
		b.unread[a] = true
	}
	a.markLocked(b.o.Now())
	b.grantLocked()
}

// markLocked starts a new PaceWindow.
func (a *Answer) markLocked(now time.Time) {
	a.since, a.mark, a.allAt, a.slow = now, a.taken, a.all.taken, false
}

// behindLocked reports whether the response is stalled only because its client is reading other
// responses at a sufficient pace.
func (a *Answer) behindLocked(now time.Time) bool {
	taken := a.all.taken - a.allAt
	return taken/a.b.o.Pace >= int64(now.Sub(a.since)/a.b.o.PaceWindow) && taken < a.b.o.Bytes
}

func (b *Budget) stopBuildingLocked(a *Answer) {
	if i := slices.Index(b.building, a); i >= 0 {
		b.building = slices.Delete(b.building, i, i+1)
	}
}

// Taken records that the client has received bytes that are still in memory.
func (a *Answer) Taken(bytes int64) {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	a.takenLocked(bytes)
}

func (a *Answer) takenLocked(bytes int64) {
	a.taken += bytes
	a.all.taken += bytes
}

// Release returns bytes to the budget, because the reader has received them or they are not needed.
func (a *Answer) Release(bytes int64) {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	bytes = min(bytes, a.reserved)
	a.takenLocked(bytes)
	a.releaseLocked(bytes)
}

func (a *Answer) releaseLocked(bytes int64) {
	b := a.b
	a.addLocked(-bytes)
	if a.reserved == 0 {
		delete(b.unread, a)
		b.stopBuildingLocked(a)
	}
	b.grantLocked()
}

// End releases the entire reservation. It may be called more than once.
func (a *Answer) End() {
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stopBuildingLocked(a)
	delete(b.unread, a)
	a.releaseLocked(a.reserved)
}

// enforcePace is called periodically by waiting responses. It disconnects clients that are too
// slow. It also runs the garbage collector to reclaim the memory of leaked responses, which result
// from a closed connection, a call canceled during sending, or a panic.
func (b *Budget) enforcePace() {
	var slow []*Answer
	b.mu.Lock()
	now := b.o.Now()
	if now.Sub(b.lastCheck) < b.o.PaceWindow/20 { // another waiter has just checked
		b.mu.Unlock()
		return
	}
	b.lastCheck = now
	collect := now.Sub(b.lastGC) >= b.o.PaceWindow
	for a := range b.unread {
		switch {
		case a.reader == nil:
		case a.reader.Closed():
			a.abandonLocked()
			collect = true
		case a.disconnected, now.Sub(a.since) < b.o.PaceWindow:
		case a.taken-a.mark >= b.o.Pace:
			a.markLocked(now)
		case !a.slow:
			a.slow, collect = true, true // gRPC may have dropped the response, in which case the client is not at fault
		case !a.behindLocked(now):
			a.disconnected = true
			b.disconnects++
			slow = append(slow, a)
		}
	}
	if collect {
		b.lastGC = now
	}
	b.mu.Unlock()
	for _, a := range slow {
		_ = a.reader.Close() // the connection is closed even if this returns an error
	}
	if collect {
		runtime.GC()
	}
}
