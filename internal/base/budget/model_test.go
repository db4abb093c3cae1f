package budget_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/testutil/sample"
)

const (
	megabyte      = 1 << 20
	largeShare    = 32 * megabyte
	mediumShare   = 12 * megabyte
	largestAnswer = 40 * megabyte

	// warmUp lets the readers stall and the queues fill before an answer counts.
	warmUp = 3 * time.Second
	// servedWithin allows for several readers that stall one after another, and for unlucky retries.
	servedWithin = 2 * time.Minute
	// servedAtLast applies if stalled readers always return. Their host then keeps giving way to
	// other callers, and its other large answers can take minutes.
	servedAtLast = 15 * time.Minute
	// noticedWithin is the time in which the budget finds a closed connection while no caller asks it.
	noticedWithin = 200 * time.Millisecond
)

// TestModel runs the queue of turns and the memory budget together, on a virtual clock, with callers
// that stall, give up and retry. Every caller that keeps trying must be served, only a reader that has
// stalled may be cut, and every count must return to zero.
//
// A seed determines the callers and their choices, but not the order of goroutines that wake at the
// same instant.
func TestModel(t *testing.T) {
	sample.RunSeeds(t, "internal/base/budget", sample.Pick(40, 1000), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) { runModel(t, seed) })
	})
}

// member is the queue and the budget of one member, and the record of its callers.
type member struct {
	t      *testing.T
	queue  *turns.Queue
	budget *budget.Budget
	dice   dice // used only to create callers

	life      context.Context // ends when all callers have been served, or the time is over
	callers   sync.WaitGroup
	allServed chan struct{}

	mu          sync.Mutex
	unserved    map[string]bool
	connections []*connection
	dropped     []piece // the transport has dropped them without Put
}

func runModel(t *testing.T, seed uint64) {
	d := dice{rand.New(rand.NewPCG(seed, 0))}
	slots := 1 + d.IntN(3)
	life, end := context.WithCancel(t.Context())
	m := &member{
		t:         t,
		queue:     turns.NewQueue(slots, nil),
		budget:    budget.New(budget.Options{Bytes: largeShare, MediumBytes: mediumShare, MaxBuilding: turns.MostTurns(slots)}),
		dice:      d,
		life:      life,
		allServed: make(chan struct{}),
		unserved:  map[string]bool{},
	}

	within := m.populate()
	select {
	case <-m.allServed:
	case <-time.After(within):
		m.reportUnserved(within)
	}

	// The remaining callers leave at whatever stage they are in.
	end()
	m.callers.Wait()
	for _, c := range m.connections {
		c.hangUp()
	}
	wait.For(t.Context(), noticedWithin)
	m.checkIdle()

	for _, p := range m.dropped {
		p.put()
	}
	m.checkIdle()                      // a late Put must not return the bytes twice
	wait.For(t.Context(), time.Minute) // the timers of the queue and the budget end
}

// populate starts the callers, and returns the time in which they must be served. Each seed omits some
// kinds of callers, because one kind can hide a fault that another would meet.
func (m *member) populate() (within time.Duration) {
	d := m.dice
	within = servedWithin
	patiences := []time.Duration{900 * time.Millisecond, 5 * time.Second, time.Hour}[:1+d.IntN(3)]

	for n := range 1 + d.upTo(12) {
		l := d.list()
		l.patience = patiences[d.IntN(len(patiences))]
		conn := m.connect()
		m.serve(fmt.Sprintf("lister %d of %s, which %v", n, conn.caller.Client, l), func(d dice, served func()) { m.keepListing(d, conn, l, served) })
	}
	for n := range d.upTo(2) {
		conn := m.connect()
		own := list{cost: d.between(40*time.Millisecond, 400*time.Millisecond), patience: time.Hour}
		for range 16 {
			m.start(func(d dice) { m.listWithoutRest(d, conn, own) })
		}
		name := fmt.Sprintf("watch %d, which shares its connection with 16 lists of %v", n, own.cost.Round(time.Millisecond))
		m.serve(name, func(d dice, served func()) { m.catchUp(d, conn, served) })
	}
	for range d.upTo(3) {
		conn := m.connect()
		if d.IntN(4) > 0 {
			m.start(func(d dice) { m.pauseReading(d, conn) })
			continue
		}
		within = servedAtLast
		m.start(func(d dice) { m.keepPausing(d, conn) })
	}
	for range d.upTo(1) {
		conn := m.connect()
		m.serve("the slow reader", func(d dice, served func()) { m.readSlowly(d, conn, served) })
	}
	for range d.upTo(4) {
		m.start(m.keepLeaving)
	}
	return within
}

// start runs a caller with its own random numbers.
func (m *member) start(caller func(dice)) {
	d := dice{rand.New(rand.NewPCG(m.dice.Uint64(), 0))}
	m.callers.Go(func() { caller(d) })
}

// serve runs a caller that must call served before the time is over. It begins after warmUp.
func (m *member) serve(name string, caller func(d dice, served func())) {
	m.mu.Lock()
	m.unserved[name] = true
	m.mu.Unlock()

	served := sync.OnceFunc(func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.unserved, name)
		if len(m.unserved) == 0 {
			close(m.allServed)
		}
	})
	m.start(func(d dice) {
		wait.For(m.life, d.between(warmUp, warmUp+time.Second))
		caller(d, served)
	})
}

func (m *member) reportUnserved(within time.Duration) {
	memory, queue := m.budget.Stats(), m.queue.Stats()
	m.mu.Lock()
	defer m.mu.Unlock()

	var names []string
	for name := range m.unserved {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		m.t.Errorf("not served within %v: %s", within, name)
	}

	var paused []string
	for _, c := range m.connections {
		if c.stalled.Load() && !c.Closed() {
			paused = append(paused, c.caller.Client)
		}
	}
	m.t.Logf("paused readers that are still connected: %v; budget %+v; turns %+v", paused, memory, queue)
}

// checkLimits is called after each reservation.
func (m *member) checkLimits() {
	if s := m.budget.Stats(); s.Used > s.Bytes+largestAnswer {
		m.t.Errorf("%d bytes are reserved, want at most the budget of %d and one answer", s.Used, s.Bytes)
	}
	if got, most := m.queue.Stats().Running, turns.MostTurns(m.queue.Slots()); got > most+1 {
		m.t.Errorf("%d turns run, want at most %d and a step", got, most)
	}
}

func (m *member) checkIdle() {
	if s := m.budget.Stats(); s.Used != 0 || s.Waiting != 0 {
		m.t.Errorf("after all connections have closed, the budget has %d bytes and %d waiters, want none", s.Used, s.Waiting)
	}
	if s := m.queue.Stats(); s.Running != 0 || s.Waiting != 0 {
		m.t.Errorf("after all callers have left, the queue has %d turns and %d waiters, want none", s.Running, s.Waiting)
	}
}

// dice makes the random choices of one goroutine.
type dice struct{ *rand.Rand }

func (d dice) between(least, most time.Duration) time.Duration {
	return least + time.Duration(d.Int64N(int64(most-least)))
}

// upTo returns 0 in half of the calls, and otherwise a number from 1 to most.
func (d dice) upTo(most int) int { return d.IntN(2) * (1 + d.IntN(most)) }

// list returns a list of a medium size, a large size, or up to more than the whole budget.
func (d dice) list() list {
	most := []int{4, 16, largestAnswer / megabyte}[d.IntN(3)]
	return list{
		cost:   d.between(time.Millisecond, 150*time.Millisecond),
		pieces: 1 + d.IntN(most),
		sized:  d.IntN(2) == 0,
		grpc:   d.IntN(2) == 0,
	}
}
