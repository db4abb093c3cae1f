// Package budget bounds the memory of large answers that are sent as one message. Such an answer is in memory until its reader, the client,
// has received it. Readers may be slow, so without a bound all answers together could use up the memory of the process.
//
// The rules, in order of precedence:
//   - An answer reserves its bytes while it grows, before it allocates the memory. While there is room, no answer waits.
//   - Answers get room in the order in which they began. Only a few answers are built at the same time. They have priority over
//     answers that have not begun, so that they can be finished.
//   - An answer that is larger than the whole budget is built alone: the first answer may exceed the budget once all finished
//     answers have been read. So the maximum in use is the budget and one answer.
//   - While an answer waits for room, the readers of finished answers must read: at least Pace bytes in each Patience, or the
//     rest. The connection of a slower reader is closed. A reader with several answers may read them in any order, unless it
//     reads as much as the whole budget from others while one makes no progress. While no answer waits, readers may be slow.
//
// Lock order: Budget.mu and spare.mu are leaves. Neither is held while a reader is closed.
package budget

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"sync"
	"time"
)

// Defaults of Options.
const (
	DefaultBytes    = 256 << 20
	DefaultPace     = 4 << 20
	DefaultPatience = 10 * time.Second
)

// Options configure a Budget; zero fields take the defaults.
type Options struct {
	Bytes    int64
	Pace     int64
	Patience time.Duration
	Making   int                                    // answers that are built at the same time; the number of processors, at least 2
	Now      func() time.Time                       // nil: time.Now
	After    func(d time.Duration) <-chan time.Time // nil: time.After
}

// Budget is the room for large answers of one member. Its methods may be called from any goroutine.
type Budget struct {
	o     Options
	spare spare

	mu      sync.Mutex
	used    int64
	last    uint64 // number of the newest answer
	making  []*Answer
	unread  map[*Answer]bool
	waiting []*waiter // sorted in the order in which they get room
	looked  time.Time
	swept   time.Time // when the garbage collector last ran for waiting answers, or when the first of them began to wait
	cut     uint64
	waited  uint64
}

// waiter is an answer that waits for room.
type waiter struct {
	*Answer
	bytes   int64
	begins  bool // it has reserved nothing yet
	granted chan struct{}
}

// compare orders waiters. Answers that have already reserved something come first: an older answer that has not begun may be waiting until
// just these answers are finished.
func (w *waiter) compare(x *waiter) int {
	if w.begins != x.begins {
		if x.begins {
			return -1
		}
		return 1
	}
	return cmp.Compare(w.number, x.number)
}

// Reader is the connection to the client that receives an answer.
type Reader interface {
	Close() error // closes the connection
	Closed() bool // reports whether either end has closed it
}

// reading counts what one reader has received of all its answers.
type reading struct{ taken int64 }

// Answer is the part of the budget that one answer uses. Create it with Begin.
type Answer struct {
	b      *Budget
	number uint64
	reader Reader // nil: it cannot be closed

	// Guarded by b.mu.
	pieces map[*Piece]bool // those that count in held
	held   int64
	taken  int64 // bytes that the reader has received
	all    *reading
	since  time.Time
	mark   int64 // value of taken at since
	allAt  int64 // value of all.taken at since
	made   bool
	slow   bool // its reader is too slow; it is closed if that is still so after the garbage collector has run
	over   bool // its reader was closed
}

// New returns an empty budget.
func New(o Options) *Budget {
	o.Bytes, o.Pace = cmp.Or(o.Bytes, DefaultBytes), cmp.Or(o.Pace, DefaultPace)
	o.Patience, o.Making = cmp.Or(o.Patience, DefaultPatience), cmp.Or(o.Making, max(runtime.GOMAXPROCS(0), 2))
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.After == nil {
		o.After = time.After
	}
	return &Budget{o: o, unread: map[*Answer]bool{}}
}

// Stats are numbers for monitoring.
type Stats struct {
	Bytes, Used int64
	Waiting     int
	Waited, Cut uint64 // since the start
}

// Stats returns the current numbers.
func (b *Budget) Stats() Stats {
	b.mu.Lock()
	defer b.mu.Unlock()
	return Stats{Bytes: b.o.Bytes, Used: b.used, Waiting: len(b.waiting), Waited: b.waited, Cut: b.cut}
}

// Begin returns a new answer that has reserved nothing. The caller must call End, unless it releases everything with Release.
func (b *Budget) Begin(reader Reader) *Answer {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last++
	return &Answer{b: b, number: b.last, reader: reader, all: new(reading)}
}

// Held returns how many bytes the answer has reserved.
func (a *Answer) Held() int64 {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	return a.held
}

// TryGrow reserves bytes if that is possible without waiting.
func (a *Answer) TryGrow(bytes int64) bool {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	return len(a.b.waiting) == 0 && a.b.takeLocked(a, bytes)
}

// Grow reserves bytes. It waits for them until ctx ends.
func (a *Answer) Grow(ctx context.Context, bytes int64) error {
	if a.TryGrow(bytes) {
		return nil
	}
	b := a.b
	w := &waiter{Answer: a, bytes: bytes, granted: make(chan struct{})}
	b.mu.Lock()
	if len(b.waiting) == 0 { // from now on readers must keep up the pace
		now := b.o.Now()
		b.swept = now
		for x := range b.unread {
			x.markLocked(now)
		}
	}
	w.begins = !slices.Contains(b.making, a)
	i, _ := slices.BinarySearchFunc(b.waiting, w, (*waiter).compare)
	b.waiting = slices.Insert(b.waiting, i, w)
	b.waited++
	b.grantLocked()
	b.mu.Unlock()
	for {
		select {
		case <-w.granted:
			return nil
		case <-ctx.Done():
			b.mu.Lock()
			defer b.mu.Unlock()
			if i := slices.Index(b.waiting, w); i >= 0 {
				b.waiting = slices.Delete(b.waiting, i, i+1)
				b.grantLocked()
				return ctx.Err()
			}
			return nil
		case <-b.o.After(b.o.Patience / 10):
			b.look()
		}
	}
}

// takeLocked reserves bytes for a if the rules allow it now.
func (b *Budget) takeLocked(a *Answer, bytes int64) bool {
	begins := !a.made && !slices.Contains(b.making, a)
	if begins && len(b.making) >= b.o.Making {
		return false
	}
	if b.used+bytes > b.o.Bytes {
		first := len(b.making) == 0 || !begins && b.making[0] == a
		if len(b.unread) > 0 || !first {
			return false
		}
	}
	if begins {
		b.making = append(b.making, a)
		slices.SortFunc(b.making, func(x, y *Answer) int { return cmp.Compare(x.number, y.number) })
		for _, w := range b.waiting { // an answer may wait in several calls
			w.begins = w.begins && w.Answer != a
		}
		slices.SortStableFunc(b.waiting, (*waiter).compare)
	}
	a.held += bytes
	b.used += bytes
	return true
}

func (b *Budget) grantLocked() {
	for len(b.waiting) > 0 {
		w := b.waiting[0]
		if !b.takeLocked(w.Answer, w.bytes) {
			return
		}
		close(w.granted)
		b.waiting = slices.DeleteFunc(b.waiting, func(x *waiter) bool { return x == w }) // takeLocked may have changed its position
	}
}

// Made says that the answer is complete. From now on its reader must read it.
func (a *Answer) Made() {
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.made {
		return
	}
	a.made = true
	b.notMakingLocked(a)
	if a.held > 0 {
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

// markLocked begins a new period of Patience.
func (a *Answer) markLocked(now time.Time) {
	a.since, a.mark, a.allAt, a.slow = now, a.taken, a.all.taken, false
}

// behindLocked reports whether the answer makes too little progress only because its reader is reading other answers fast enough.
func (a *Answer) behindLocked(now time.Time) bool {
	taken := a.all.taken - a.allAt
	return taken/a.b.o.Pace >= int64(now.Sub(a.since)/a.b.o.Patience) && taken < a.b.o.Bytes
}

func (b *Budget) notMakingLocked(a *Answer) {
	if i := slices.Index(b.making, a); i >= 0 {
		b.making = slices.Delete(b.making, i, i+1)
	}
}

// Taken says that the reader has received bytes that are still in memory.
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
	bytes = min(bytes, a.held)
	a.takenLocked(bytes)
	a.releaseLocked(bytes)
}

func (a *Answer) releaseLocked(bytes int64) {
	b := a.b
	a.held -= bytes
	b.used -= bytes
	if a.held == 0 {
		delete(b.unread, a)
		b.notMakingLocked(a)
	}
	b.grantLocked()
}

// End returns everything to the budget. It may be called more than once.
func (a *Answer) End() {
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()
	b.notMakingLocked(a)
	delete(b.unread, a)
	a.releaseLocked(a.held)
}

// look is called from time to time by waiting answers. It closes readers that are too slow. It also runs the garbage collector, which
// returns the memory of answers that were lost: because the connection ended, the call was given up while the answer was being sent, or it
// ended in a panic.
func (b *Budget) look() {
	var slow []*Answer
	b.mu.Lock()
	now := b.o.Now()
	if now.Sub(b.looked) < b.o.Patience/20 { // another waiter has just done it
		b.mu.Unlock()
		return
	}
	b.looked = now
	collect := now.Sub(b.swept) >= b.o.Patience
	for a := range b.unread {
		switch {
		case a.reader == nil:
		case a.reader.Closed():
			a.abandonLocked()
			collect = true
		case a.over, now.Sub(a.since) < b.o.Patience:
		case a.taken-a.mark >= b.o.Pace:
			a.markLocked(now)
		case !a.slow:
			a.slow, collect = true, true // gRPC may have dropped the answer, and then the reader is not at fault
		case !a.behindLocked(now):
			a.over = true
			b.cut++
			slow = append(slow, a)
		}
	}
	if collect {
		b.swept = now
	}
	b.mu.Unlock()
	for _, a := range slow {
		_ = a.reader.Close() // the connection is closed even if this returns an error
	}
	if collect {
		runtime.GC()
	}
}
