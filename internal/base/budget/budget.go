// Package budget limits the memory used by large responses that are sent as a single message. Such
// a response stays in memory until the client has received it. Clients can be slow, so without a
// limit the pending responses could exhaust the process's memory.
//
// The rules are:
//   - A response reserves bytes before it allocates the memory. Only a few responses of unknown
//     size are built concurrently.
//   - No caller, host or connection can fill the budget, and large responses leave room for smaller
//     responses. Responses of medium size have a part of their own. See shares.go.
//   - One response at a time, which does not fit, is kept outside the budget. Peak usage is
//     therefore the budget plus one response, and a response of any size leaves the budget to others.
//   - A response that has to wait does not delay responses that fit. Waiting responses start in the
//     order of [turns.Order]. See queue.go.
//   - A client whose memory another response needs must read at least Pace bytes, or all that
//     remains, in every PaceWindow. Otherwise its connection is closed, even if the other response
//     has stopped waiting. All other clients may read at any speed. See pace.go.
//   - The responses of a closed connection hold no memory.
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
	MaxBuilding int // responses built concurrently; defaults to the most concurrent turns
}

// Budget is a member's memory budget for large responses. It is safe for concurrent use.
type Budget struct {
	o     Options
	spare regionPool

	mu      sync.Mutex
	last    uint64 // sequence number of the latest response
	used    usage
	held    map[any]usage    // by owner
	outside *Answer          // the response that is kept outside the budget, or nil
	growing []*Answer        // the responses that count toward MaxBuilding
	unread  map[*Answer]bool // the complete responses that hold memory

	// See queue.go.
	continuing, beginning []*waiter // oldest first
	order                 turns.Order
	begun                 [parts]uint // responses that have started after a wait
	beginnerIsNext        bool        // for the place outside the budget

	// See pace.go.
	checking  bool              // a call of check is scheduled or running
	refused   map[any]refusal   // by owners.source
	stalled   map[any]time.Time // when each source stops counting as stalled
	deprived  map[any]time.Time // the other sources that have lacked memory, and until when that counts
	collectAt time.Time         // the next forced garbage collection, or zero

	disconnects uint64
	waited      uint64
}

// Reader is the connection to the client that receives a response. If it also has the method
// Caller() turns.Caller, its responses count toward the share of that caller.
type Reader interface {
	Close() error // closes the connection
	Closed() bool // reports whether it can no longer send anything; called with the budget locked
}

// Answer is one response's share of the budget. Create it with Begin.
type Answer struct {
	b      *Budget
	number uint64
	reader Reader // nil if the connection cannot be closed
	owners owners

	// Guarded by b.mu.
	pieces   map[*Piece]bool // the pieces counted in reserved
	reserved int64
	part     part // where reserved is counted
	sized    bool // see Sized
	waits    int  // calls of Grow that are waiting
	taken    int64
	all      *reading
	pace     pace
}

// ForLimit returns the options for a process with the given memory limit, which may be 0.
func ForLimit(limit int64) Options {
	total := min(cmp.Or(limit/4, DefaultBytes), DefaultBytes)
	return Options{Bytes: total - total/4, MediumBytes: total / 4}
}

// New returns an empty budget.
func New(o Options) *Budget {
	o.Bytes = cmp.Or(o.Bytes, DefaultBytes)
	o.Pace = cmp.Or(o.Pace, DefaultPace)
	o.PaceWindow = cmp.Or(o.PaceWindow, DefaultPaceWindow)
	o.MaxBuilding = cmp.Or(o.MaxBuilding, turns.MostTurns(runtime.GOMAXPROCS(0)))

	return &Budget{
		o:        o,
		held:     map[any]usage{},
		unread:   map[*Answer]bool{},
		refused:  map[any]refusal{},
		stalled:  map[any]time.Time{},
		deprived: map[any]time.Time{},
	}
}

// Stats holds monitoring statistics.
type Stats struct {
	Bytes, Used int64 // Used includes the response outside the budget
	Waiting     int
	Waited, Cut uint64 // totals since startup
}

// Stats returns the current statistics.
func (b *Budget) Stats() Stats {
	b.mu.Lock()
	defer b.mu.Unlock()
	return Stats{
		Bytes:   b.o.Bytes + b.o.MediumBytes,
		Used:    b.used.total(),
		Waiting: len(b.continuing) + len(b.beginning),
		Waited:  b.waited,
		Cut:     b.disconnects,
	}
}

// Begin returns a new Answer with no reservation. The caller must call End, unless it releases
// everything with Release.
func (b *Budget) Begin(reader Reader) *Answer { return b.BeginFor(nil, reader) }

// BeginFor is like Begin for the response to work, which may be nil. Unlike a connection, the work
// knows the user or the token of its request.
func (b *Budget) BeginFor(work *turns.Work, reader Reader) *Answer {
	a := &Answer{b: b, reader: reader, all: new(reading)}
	if r, ok := reader.(interface{ Caller() turns.Caller }); ok {
		caller := r.Caller()
		if work != nil {
			caller.Client = cmp.Or(work.Caller.Client, caller.Client)
		}
		a.owners = ownersOf(caller)
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	b.last++
	a.number = b.last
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

// TryGrow reserves bytes if that is possible without waiting. A refusal counts as a need for memory,
// just as a wait does.
func (a *Answer) TryGrow(bytes int64) bool {
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()

	p, ok := a.placeLocked(bytes)
	if !ok && b.reclaimLocked() {
		p, ok = a.placeLocked(bytes)
	}
	if !ok {
		b.refuseLocked(a, bytes)
		return false
	}
	a.takeLocked(p, bytes)
	return true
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

// takeLocked adds bytes to the reservation of a, and counts the whole reservation in p.
func (a *Answer) takeLocked(p part, bytes int64) {
	b := a.b
	if a.reserved == 0 && bytes > 0 && !a.sized {
		b.growing = append(b.growing, a)
	}
	a.setLocked(p, a.reserved+bytes)

	source := a.owners.source()
	if r, ok := b.refused[source]; ok && (r.number == a.number || a.reserved >= r.bytes) {
		delete(b.refused, source)
	}
}

// Complete marks the response as complete. After Complete is called, the client is expected to read
// the response.
func (a *Answer) Complete() {
	b := a.b
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.reserved == 0 || b.unread[a] {
		return
	}

	if a.reader != nil {
		for other := range b.unread {
			if other.reader == a.reader {
				a.all = other.all
				break
			}
		}
		b.scheduleCheckLocked()
	}
	a.pace = pace{}
	b.unread[a] = true
	b.stopGrowingLocked(a)
	b.grantLocked()
}

func (b *Budget) stopGrowingLocked(a *Answer) {
	if i := slices.Index(b.growing, a); i >= 0 {
		b.growing = slices.Delete(b.growing, i, i+1)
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
	a.b.grantLocked()
}

// End releases the entire reservation. It may be called more than once.
func (a *Answer) End() {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	if a.reserved > 0 {
		a.releaseLocked(a.reserved)
		a.b.grantLocked()
	}
}

func (a *Answer) releaseLocked(bytes int64) {
	a.setLocked(a.part, a.reserved-bytes)
	if a.reserved == 0 {
		delete(a.b.unread, a)
		a.b.stopGrowingLocked(a)
	}
}
