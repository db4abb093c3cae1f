package core

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"
)

const (
	expiryPage       = 1024                   // rows loaded per page after an election
	maxExpiryPages   = 16                     // pages loaded per tick
	minExpiryGroup   = 2048                   // expired timers from which they are sorted by ID
	maxExpiryGroup   = 16384                  // timers that are sorted together, while renewals wait
	expiryRetryDelay = 500 * time.Millisecond // delay after a rejected proposal
)

// A request waits for the expiries that precede it in the Raft log, so a clock keeps only a small
// window of IDs in flight. See expiryClock.windowLocked.
const (
	maxExpiriesInFlight = 2 // full proposals in the largest window

	minExpiryRoundTrip = 2500 * time.Microsecond // shorter round trips do not shrink the window further
	halfWindowAt       = 100 * time.Millisecond  // the round trip that uses half of the largest window
)

// lifetime holds the TTL of a lease or session as read from the state.
type lifetime[K comparable] struct {
	id        K
	ttl       time.Duration // time from renewal to expiry; 0 if it never expires or does not exist
	remaining time.Duration // time remaining when a new leader starts its clock
}

// expiring is a lease or session that expires unless it is renewed. If its timer is not pending,
// its expiry is being proposed.
type expiring[K comparable, V any] struct {
	extra V // data specific to leases or sessions
	id    K
	ttl   time.Duration // time from renewal to expiry
}

type expiryTimer[K comparable, V any] = timer[expiring[K, V]]

// expiryClock tracks the expiry of leases or sessions on the leader. Only the leader knows their
// deadlines. After an election, the new leader loads the clock from the state, page by page; on
// other members the clock is empty. The clock returns expired IDs in batches, and the caller
// proposes their expiry. A lease or session is removed only when that proposal is applied.
//
// K is the ID type, and V is additional data stored with each timer. The zero value is ready for
// use. Methods whose names end in Locked are for the types that embed the clock, and require mu to
// be held.
type expiryClock[K cmp.Ordered, V any] struct {
	first   K                                         // smallest possible ID
	grace   time.Duration                             // extra time for leases and sessions created before this member became the leader
	onStart func(t *expiryTimer[K, V], now time.Time) // called when a timer starts or restarts; may be nil

	mu       sync.Mutex
	leads    bool
	term     uint64
	ran      uint64    // the last term in which the clock was started
	horizon  time.Time // see applyLag; zero if the timers follow the clock
	from     time.Time // start time of the timers created by load
	loaded   bool
	cursor   K // last ID read by load
	timers   map[K]*expiryTimer[K, V]
	schedule timeline[expiring[K, V]] // timers whose expiry is not being proposed
	group    []*expiryTimer[K, V]     // the timers of schedule that expire next; see groupLocked
	inFlight int                      // number of IDs whose proposal is in flight
	took     time.Duration            // round trip of the last proposal
	paused   bool                     // nothing expires until the next tick; see pacer
	retry    time.Time                // earliest time of the next proposal
}

// follow starts the clock when this member becomes the leader and stops it when the member steps
// down.
func (c *expiryClock[K, V]) follow(leads bool, term uint64, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if leads == c.leads && (!leads || term == c.term) {
		return
	}
	c.clearLocked()
	c.leads, c.term, c.from = leads, term, now.Add(c.grace)
	c.inFlight, c.took, c.retry = 0, 0, time.Time{}
	if leads {
		c.ran = term
	}
}

// limit implements leaderClock. Each tick calls it, so it also ends a pause.
func (c *expiryClock[K, V]) limit(horizon time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.horizon, c.paused = horizon, false
}

// cutoffLocked returns the time up to which timers have expired.
func (c *expiryClock[K, V]) cutoffLocked(now time.Time) time.Time {
	if c.horizon.IsZero() {
		return now
	}
	return c.horizon
}

// runningLocked reports whether the clock is running in term. A new leader starts its clock once it
// has applied the entries of earlier terms. Until then, a renewal needs no timer, because every timer
// starts later than the renewal. The result is ErrNotLeader if the clock has stopped, because an
// expiry may have been proposed.
func (c *expiryClock[K, V]) runningLocked(term uint64) (bool, error) {
	if c.ran > term || c.ran == term && !c.leads {
		return false, ErrNotLeader
	}
	return c.ran == term, nil
}

// reload makes the clock reread its timers after the state machine has been replaced.
func (c *expiryClock[K, V]) reload() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clearLocked()
}

func (c *expiryClock[K, V]) clearLocked() {
	c.loaded, c.cursor, c.group = false, c.first, nil
	c.timers, c.schedule = map[K]*expiryTimer[K, V]{}, timeline[expiring[K, V]]{}
}

// load reads the next pages of leases or sessions that were created before this member became the
// leader. The read function must return rows in ID order, and the page may begin with the ID passed
// as after. The number of pages grows with each call, because the requests that waited for the
// election go first.
func (c *expiryClock[K, V]) load(read func(after K, limit int) ([]lifetime[K], error)) error {
	c.mu.Lock()
	pages := min(1+len(c.timers)/expiryPage, maxExpiryPages)
	c.mu.Unlock()
	for range pages {
		if err := c.loadPage(read); err != nil {
			return err
		}
	}
	return nil
}

// loadPage holds the lock while read runs, so that no applied entry takes effect between reading a
// row and starting its timer. Renewals and the applier can take the lock between pages.
func (c *expiryClock[K, V]) loadPage(read func(after K, limit int) ([]lifetime[K], error)) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.leads || c.loaded {
		return nil
	}
	page, err := read(c.cursor, expiryPage)
	if err != nil {
		return err
	}
	for _, l := range page {
		if c.timers[l.id] == nil {
			c.startLocked(l, c.from)
		}
		c.cursor = l.id
	}
	c.loaded = len(page) < expiryPage
	return nil
}

// start starts the timer of a newly created lease or session. It replaces any existing timer with
// the same ID.
func (c *expiryClock[K, V]) start(l lifetime[K], now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leads {
		c.dropLocked(l.id)
		c.startLocked(l, now)
	}
}

// drop removes the timer of a deleted lease or session.
func (c *expiryClock[K, V]) drop(id K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropLocked(id)
}

func (c *expiryClock[K, V]) dropLocked(id K) {
	if t := c.timers[id]; t != nil {
		delete(c.timers, id)
		c.schedule.remove(t)
	}
}

// startLocked starts a timer for an ID that does not have a timer yet. It returns nil for a lease
// or session that never expires.
func (c *expiryClock[K, V]) startLocked(l lifetime[K], now time.Time) *expiryTimer[K, V] {
	if l.ttl <= 0 {
		return nil
	}
	t := &expiryTimer[K, V]{at: now.Add(l.remaining), value: expiring[K, V]{id: l.id, ttl: l.ttl}}
	c.timers[l.id] = t
	c.schedule.add(t)
	if c.onStart != nil {
		c.onStart(t, now)
	}
	return t
}

// renewLocked restarts a pending timer. It never shortens the grace period, during which the previous
// leader can still acknowledge a later renewal.
func (c *expiryClock[K, V]) renewLocked(t *expiryTimer[K, V], now time.Time) {
	if at := now.Add(t.value.ttl); at.After(t.at) {
		c.schedule.move(t, at)
	}
	if c.onStart != nil {
		c.onStart(t, now)
	}
}

// findLocked returns the timer for id, even if load has not reached it yet. It returns nil if there
// is no such timer or this member is not the leader. row reads the lifetime of a single ID, as load
// would.
func (c *expiryClock[K, V]) findLocked(id K, row func(id K) (lifetime[K], error)) (*expiryTimer[K, V], error) {
	t := c.timers[id]
	if t != nil || !c.leads || c.loaded {
		return t, nil
	}
	l, err := row(id)
	if err != nil {
		return nil, err
	}
	return c.startLocked(l, c.from), nil
}

// windowLocked returns the number of IDs that may be in flight, if a proposal holds up to limit
// IDs. The window grows with the round trip, so that load or a slow network cannot starve expiry:
// one largest window expires in the time of halfWindowAt plus a round trip. For leases, that is
// between 5,000 and 10,000 per second while a round trip takes at most 100 ms.
//
// The rate falls as the round trip grows. If the expiries themselves delay the log, the window
// therefore settles at the rate that the members can apply. A backlog does not widen the window,
// because that would delay requests without removing anything sooner.
func (c *expiryClock[K, V]) windowLocked(limit int) int {
	took := max(c.took, minExpiryRoundTrip)
	return int(math.Ceil(float64(maxExpiriesInFlight*limit) * float64(took) / float64(took+halfWindowAt)))
}

// expired returns up to limit expired IDs whose expiry is not yet being proposed, as far as the
// window has room. The caller must propose the expiry of the returned IDs as the leader of term,
// and then pass the result to decided.
func (c *expiryClock[K, V]) expired(now time.Time, limit int) (ids []K, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.leads || c.paused || now.Before(c.retry) {
		return nil, 0
	}
	room, cutoff := min(limit, c.windowLocked(limit)-c.inFlight), c.cutoffLocked(now)
	if room > 0 && len(c.group) == 0 {
		c.groupLocked(cutoff)
	}
	for len(ids) < room {
		t := c.takeLocked(cutoff)
		if t == nil {
			break
		}
		ids = append(ids, t.value.id)
	}
	c.inFlight += len(ids)
	return ids, c.term
}

// groupLocked chooses the next timers of a large backlog, and sorts them by ID, because the rows of
// neighboring IDs share the blocks of the store. Fewer timers expire in the order of their deadlines.
func (c *expiryClock[K, V]) groupLocked(cutoff time.Time) {
	if c.group = c.schedule.someDue(cutoff, maxExpiryGroup); len(c.group) < minExpiryGroup {
		c.group = nil
	}
	slices.SortFunc(c.group, func(a, b *expiryTimer[K, V]) int { return cmp.Compare(a.value.id, b.value.id) })
}

// hasBacklog implements pacedClock.
func (c *expiryClock[K, V]) hasBacklog() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.group) > 0
}

// pause implements pacedClock. A clock without a large backlog continues.
func (c *expiryClock[K, V]) pause() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.paused = len(c.group) > 0
}

// takeLocked removes an expired timer from the schedule and returns it, or returns nil.
func (c *expiryClock[K, V]) takeLocked(cutoff time.Time) *expiryTimer[K, V] {
	for len(c.group) > 0 {
		t := c.group[0]
		if c.group = c.group[1:]; t.pending() && !cutoff.Before(t.at) { // not revoked or renewed since
			c.schedule.remove(t)
			return t
		}
	}
	return c.schedule.due(cutoff)
}

// decided records the result of a proposal for IDs returned by expired. If rejected is set, the
// proposal is known to have had no effect: expired returns the IDs again after a short delay, and
// they may be renewed until then.
//
// If the result is unknown, the IDs are not rescheduled. The entry will be applied if this member
// remains the leader, and otherwise the next leader starts its own clock. A second proposal could
// expire a lease or session that was recreated with the same ID.
func (c *expiryClock[K, V]) decided(ids []K, term uint64, proposed, now time.Time, rejected bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.leads || term != c.term {
		return
	}
	c.inFlight, c.took = c.inFlight-len(ids), now.Sub(proposed)
	if !rejected {
		return
	}
	c.retry = now.Add(expiryRetryDelay)
	for _, id := range ids {
		if t := c.timers[id]; t != nil && !t.pending() {
			c.schedule.add(t)
		}
	}
}
