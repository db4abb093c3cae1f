package core

import (
	"sync"
	"time"
)

const (
	expiryPage       = 1024                   // rows read at once after an election
	expiriesUnderWay = 2                      // proposals of one clock at a time: many expiries must leave room for other requests
	expiryWaits      = 500 * time.Millisecond // delay after a refused proposal
)

// lifetime is the lifetime of a lease or session, read from the state.
type lifetime[K comparable] struct {
	id   K
	life time.Duration // from a renewal to the end; 0: it never expires, or does not exist
	left time.Duration // what remains of it when a new leader starts its clock
}

// expiring is a lease or session that ends unless it is renewed. If its timer is not pending, its end is being proposed.
type expiring[K comparable, V any] struct {
	more V // data that only leases or only sessions need
	id   K
	life time.Duration // from a renewal to the end
}

type expiryTimer[K comparable, V any] = timer[expiring[K, V]]

// expiryClock is the leader's clock for leases or for sessions, which end unless they are renewed. Only the leader knows when each of
// them ends. After an election the new leader fills the clock from the state, page by page; a member that does not lead has an empty
// one. The clock returns expired ids in batches, and the caller proposes their end to the log: only the log ends a lease or session.
//
// K is the type of the ids, V is what the clock stores for each of them beside its time. The zero value is ready for use. Methods whose
// names end in Locked are for the types that embed the clock; their callers hold mu.
type expiryClock[K comparable, V any] struct {
	first K                                         // no id is smaller
	grace time.Duration                             // additional time for leases and sessions that are older than the leadership
	begun func(t *expiryTimer[K, V], now time.Time) // called when a timer starts or restarts; may be nil

	mu       sync.Mutex
	leads    bool
	term     uint64
	from     time.Time // loading: the timers of the rows start at this time
	loaded   bool
	cursor   K // loading: the last id that was read
	timers   map[K]*expiryTimer[K, V]
	line     timeline[expiring[K, V]] // timers whose end is not being proposed
	underWay int                      // proposals that are not decided yet
	retry    time.Time                // no proposal before this time
}

// follow starts the clock when this member becomes the leader, and stops it afterwards.
func (c *expiryClock[K, V]) follow(leads bool, term uint64, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if leads == c.leads && (!leads || term == c.term) {
		return
	}
	c.clearLocked()
	c.leads, c.term, c.from = leads, term, now.Add(c.grace)
	c.underWay, c.retry = 0, time.Time{}
}

// reload makes the clock read everything again, because the machine was replaced.
func (c *expiryClock[K, V]) reload() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clearLocked()
}

func (c *expiryClock[K, V]) clearLocked() {
	c.loaded, c.cursor = false, c.first
	c.timers, c.line = map[K]*expiryTimer[K, V]{}, timeline[expiring[K, V]]{}
}

// load reads the next page of leases or sessions that are older than the leadership. read returns them in the order of ids; the page
// may begin with the id that it gets as after. load holds the lock during read, so that no effect of the log comes between reading a
// row and starting its timer.
func (c *expiryClock[K, V]) load(read func(after K, limit int) ([]lifetime[K], error)) error {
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

// start starts the timer of a lease or session that the log has just created. It replaces an older timer with the same id.
func (c *expiryClock[K, V]) start(l lifetime[K], now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leads {
		c.dropLocked(l.id)
		c.startLocked(l, now)
	}
}

// drop removes the timer of a lease or session that the log has ended.
func (c *expiryClock[K, V]) drop(id K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropLocked(id)
}

func (c *expiryClock[K, V]) dropLocked(id K) {
	if t := c.timers[id]; t != nil {
		delete(c.timers, id)
		c.line.remove(t)
	}
}

// startLocked starts a timer where there is none. It returns nil for a lease or session that never expires.
func (c *expiryClock[K, V]) startLocked(l lifetime[K], now time.Time) *expiryTimer[K, V] {
	if l.life <= 0 {
		return nil
	}
	t := &expiryTimer[K, V]{at: now.Add(l.left), value: expiring[K, V]{id: l.id, life: l.life}}
	c.timers[l.id] = t
	c.line.add(t)
	if c.begun != nil {
		c.begun(t, now)
	}
	return t
}

// renewLocked restarts a pending timer.
func (c *expiryClock[K, V]) renewLocked(t *expiryTimer[K, V], now time.Time) {
	c.line.move(t, now.Add(t.value.life))
	if c.begun != nil {
		c.begun(t, now)
	}
}

// findLocked returns the timer of id, also if load has not read its page yet; nil if there is none, or if this member does not lead.
// row reads the lifetime of one id, as load would.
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

// expired returns at most limit expired ids whose end is not being proposed yet. It returns none while expiriesUnderWay proposals are
// waiting for the log. The caller proposes the end of these ids as the leader of term, and then calls decided with the result.
func (c *expiryClock[K, V]) expired(now time.Time, limit int) (ids []K, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.leads || c.underWay >= expiriesUnderWay || now.Before(c.retry) {
		return nil, 0
	}
	for len(ids) < limit {
		t := c.line.due(now)
		if t == nil {
			break
		}
		ids = append(ids, t.value.id)
	}
	if len(ids) > 0 {
		c.underWay++
	}
	return ids, c.term
}

// decided reports the result of a proposal with ids from expired. undone says that it certainly has changed nothing and never will:
// then expired returns its ids again after a short delay, and until then they may be renewed. If the result is unknown, the ids stay
// out of the clock: while this member leads, its entries will be applied, and after that the next leader starts its own clock. A
// second proposal could end something that was created again with the same id.
func (c *expiryClock[K, V]) decided(ids []K, term uint64, now time.Time, undone bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.leads || term != c.term {
		return
	}
	c.underWay--
	if !undone {
		return
	}
	c.retry = now.Add(expiryWaits)
	for _, id := range ids {
		if t := c.timers[id]; t != nil && !t.pending() {
			c.line.add(t)
		}
	}
}
