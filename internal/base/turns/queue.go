package turns

import (
	"cmp"
	"container/list"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/maxprocs"
	"holdfast.dev/holdfast/internal/base/wait"
)

const (
	// longTurn is the time after which a turn no longer occupies a processor's slot. It exceeds the
	// time of a password hash at the default cost.
	longTurn = 100 * time.Millisecond
	// extraTurns is the number of turns by which long turns can exceed the slots: one each for
	// another connection, another host and another client.
	extraTurns = 3
	// lingerTime is how long a caller stays a regular after its last turn. A caller that sends one
	// request after another would otherwise always be a newcomer.
	lingerTime = time.Second
)

// MostTurns returns the highest number of concurrent turns of a queue with the given slots. One
// step can run beside them.
func MostTurns(slots int) int { return slots + extraTurns }

// Queue assigns the turns of one member. It is safe for concurrent use.
type Queue struct {
	slots int

	mu      sync.Mutex
	root    flow
	paused  list.List // of *Work that continues, oldest first
	running []*Work   // oldest first
	beside  *Work     // the step that runs beside them, and counts toward no limit
	order   Order
	choices uint
	recheck *time.Timer // fires when the oldest short turn becomes long
	stats   Stats
	spare   spare
}

// Stats holds monitoring statistics.
type Stats struct {
	Running, Waiting int
	Turns, Abandoned uint64 // totals since startup
}

// NewQueue returns a queue that runs the given number of turns at a time. While they occupy the
// processors, it counts them in jobs, which may be nil.
func NewQueue(slots int, jobs *maxprocs.Jobs) *Queue {
	return &Queue{slots: slots, spare: spare{jobs: jobs}, root: flow{limit: MostTurns(slots)}}
}

// Slots returns the number of turns that run at a time, or 0 if q is nil.
func (q *Queue) Slots() int {
	if q == nil {
		return 0
	}
	return q.slots
}

// Stats returns the current statistics. q may be nil.
func (q *Queue) Stats() Stats {
	if q == nil {
		return Stats{}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.stats
	s.Running = len(q.running)
	if q.beside != nil {
		s.Running++
	}
	return s
}

// request puts w into the queue, and reports whether its turn has begun. If not, w stays in the queue
// if stay is set, and is signaled when its turn begins.
func (q *Queue) request(w *Work, stay bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	now, kept := time.Now(), w.state == away
	if w.state == idle {
		c := &w.Caller
		client := q.root.child(c.Client, cmp.Or(c.Limit, q.slots+2))
		w.flow = client.child(c.Host, q.slots+1).child(c.Connection, q.slots).child(w, 1)
		w.flow.work, w.state = w, waiting
		if w.ahead {
			w.state, w.place = continuing, q.paused.PushBack(w)
		}
		w.flow.update()
	} else {
		w.state = waiting
	}
	w.offerStep(now)
	q.stats.Waiting++
	q.dispatchLocked(now)
	if w.state != running && !stay {
		q.withdrawLocked(w, kept)
	}
	return w.state == running
}

// stopWaiting ends the wait of w, and reports whether its turn has begun in the meantime.
func (q *Queue) stopWaiting(w *Work, keepPlace bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.state != running {
		q.withdrawLocked(w, keepPlace)
	}
	return w.state == running
}

// overloaded records that a caller is late, or has gone.
func (q *Queue) overloaded(gone bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.order.GaveUp(time.Now()); gone {
		q.stats.Abandoned++
	}
}

func (q *Queue) withdrawLocked(w *Work, keepPlace bool) {
	q.stats.Waiting--
	w.withdrawStep()
	if keepPlace && w.state == waiting {
		w.state = away
		return
	}
	q.removeLocked(w)
}

func (q *Queue) removeLocked(w *Work) {
	if w.state == continuing {
		q.paused.Remove(w.place)
	}
	w.state = idle
	w.flow.update()
	w.flow.leave(1)
}

// release ends the turn of w, or takes w out of the queue. For the time of rest, the turn still counts
// toward the limit of w's client. If ahead is set, the next turn of w has precedence.
func (q *Queue) release(w *Work, ahead bool, rest time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w.ahead = ahead
	if w.state == away {
		q.removeLocked(w)
	}
	if w.state != running {
		return
	}
	now := time.Now()
	if rest > 0 {
		q.restLocked(w.flow.client(), rest)
	}
	conn := w.flow.parent
	if conn.ended.IsZero() {
		conn.retain()
		q.linger(conn, lingerTime)
	}
	conn.ended = now

	took := now.Sub(w.since)
	if w == q.beside {
		q.beside = nil
		w.flow.count(0, took)
	} else {
		i := slices.Index(q.running, w)
		q.running = slices.Delete(q.running, i, i+1)
		w.flow.count(-1, took)
	}
	w.steps.last = took
	w.steps.used += took
	if w.Meter != nil {
		w.Meter.Worked(took)
	}

	q.removeLocked(w)
	q.dispatchLocked(now)
}

// linger releases a connection once it has had no turn for lingerTime.
func (q *Queue) linger(conn *flow, d time.Duration) {
	time.AfterFunc(d, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if left := lingerTime - time.Since(conn.ended); left > 0 {
			q.linger(conn, left)
			return
		}
		conn.ended = time.Time{}
		conn.leave(0)
	})
}

func (q *Queue) restLocked(client *flow, rest time.Duration) {
	client.retain()
	client.running++
	time.AfterFunc(rest, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		client.running--
		client.update()
		client.leave(0)
		q.dispatchLocked(time.Now())
	})
}

// dispatchLocked starts all turns that may start, and then a step beside them.
func (q *Queue) dispatchLocked(now time.Time) {
	q.fillSlotsLocked(now)
	if q.beside != nil {
		return
	}
	if w := q.chooseStepLocked(); w != nil {
		q.beside = w
		q.startLocked(w, now, 0)
	}
}

func (q *Queue) fillSlotsLocked(now time.Time) {
	for len(q.running) < q.root.limit && (q.paused.Len() > 0 || q.root.ready()) {
		if i := len(q.running) - q.slots; i >= 0 && now.Sub(q.running[i].since) < longTurn {
			q.recheckLocked(longTurn - now.Sub(q.running[i].since))
			return
		}
		w := q.chooseLocked(now)
		if w == nil {
			return
		}
		if w.state == away { // it gets the next turn after its return
			w.ahead = true
			q.removeLocked(w)
			continue
		}
		q.running = append(q.running, w)
		q.startLocked(w, now, 1)
	}
}

// chooseLocked returns the work whose turn it is, or nil if all work that waits is at a limit. The last
// turn is kept for a light client.
func (q *Queue) chooseLocked(now time.Time) *Work {
	last := len(q.running) == q.root.limit-1
	from := &q.root
	if last {
		from = q.root.lightChild(&q.order, now)
	}
	ready := from != nil && from.ready()
	if q.choices++; q.choices%minorEvery != 0 || !ready {
		for e := q.paused.Front(); e != nil; e = e.Next() {
			if w := e.Value.(*Work); w.flow.belowLimits() && (!last || w.flow.client().light()) {
				return w
			}
		}
	}
	if !ready {
		return nil
	}
	return from.choose(&q.order, now)
}

// startLocked begins the turn of w, which counts as the given number of turns toward the limits.
func (q *Queue) startLocked(w *Work, now time.Time, turns int) {
	w.beginStep()
	if w.state == continuing {
		q.paused.Remove(w.place)
	}
	q.stats.Waiting--
	q.stats.Turns++
	w.state, w.since = running, now
	w.flow.count(turns, 0)
	wait.Signal(w.started)
	q.watchLocked()
}

func (q *Queue) recheckLocked(d time.Duration) {
	if q.recheck != nil {
		q.recheck.Reset(d)
		return
	}
	q.recheck = time.AfterFunc(d, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.dispatchLocked(time.Now())
	})
}
