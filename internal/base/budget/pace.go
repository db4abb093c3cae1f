package budget

import (
	"maps"
	"runtime"
	"slices"
	"time"
)

// This file takes memory back from clients that do not read. A timer does that, and not the waiting
// responses, because their callers may give up long before a PaceWindow has passed.

const (
	checksPerWindow = 100
	stalledWindows  = 3 // for how long a caller counts as stalled
)

// refusal is the latest reservation that a caller has asked for and not received. It counts as a need
// for memory for a little more than a PaceWindow, so that the caller's next attempt can succeed.
type refusal struct {
	number uint64 // of the response
	owners owners
	sized  bool
	bytes  int64 // including what the response already held
	until  time.Time
}

// reading is the state of one connection across all of its unread responses.
type reading struct {
	taken        int64
	disconnected bool
}

// window is the time in which a client has to read the next Pace bytes.
type window struct {
	since time.Time
	mark  int64 // the bytes taken before since
}

// pace measures the progress of a response whose memory is needed. It is zero otherwise.
type pace struct {
	own, connection window
	allAt           int64     // the bytes that the connection had taken at own.since
	neededAt        time.Time // the last time at which the memory was needed
	collectedAt     time.Time // when the client was first found to be nearly overdue
}

// grace is the time that the garbage collector gets to find a lost response.
func (b *Budget) grace() time.Duration { return b.o.PaceWindow / 10 }

// refuseLocked records that a has not received bytes.
func (b *Budget) refuseLocked(a *Answer, bytes int64) {
	b.refused[a.owners.source()] = refusal{
		number: a.number,
		owners: a.owners,
		sized:  a.sized,
		bytes:  a.reserved + bytes,
		until:  time.Now().Add(b.o.PaceWindow + 2*b.grace()),
	}
	b.scheduleCheckLocked()
}

func (b *Budget) scheduleCheckLocked() {
	if !b.checking {
		b.checking = true
		time.AfterFunc(b.o.PaceWindow/checksPerWindow, b.check)
	}
}

// check reclaims the memory of closed connections, and disconnects clients that are too slow. It runs
// periodically while there is anything to watch.
func (b *Budget) check() {
	slow, collect := b.findSlow()
	for _, reader := range slow {
		_ = reader.Close() // the connection is closed even if this returns an error
	}
	if collect {
		runtime.GC()
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.reclaimLocked() {
		b.grantLocked() // A caller may have stopped giving way.
	}

	b.checking = false
	if b.shortLocked() || len(b.unread)+len(b.stalled)+len(b.deprived) > 0 {
		b.scheduleCheckLocked()
	} else {
		b.collectAt = time.Time{}
	}
}

// findSlow returns the connections to close. It also reports whether the garbage collector should look
// for lost responses, which result from a call that was canceled during sending, or from a panic.
func (b *Budget) findSlow() (slow []Reader, collect bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	maps.DeleteFunc(b.refused, func(_ any, r refusal) bool { return now.After(r.until) })
	expired := func(_ any, until time.Time) bool { return now.After(until) }
	maps.DeleteFunc(b.stalled, expired)
	maps.DeleteFunc(b.deprived, expired)
	needed := b.neededLocked(now)

	for a := range b.unread {
		if a.reader == nil || a.all.disconnected {
			continue
		}

		behind := a.behindLocked(now, needed.covers(a))
		switch {
		case behind < b.o.PaceWindow-b.grace():
			a.pace.collectedAt = time.Time{}
		case a.pace.collectedAt.IsZero():
			// gRPC may have dropped the response, in which case the client is not at fault.
			a.pace.collectedAt = now
			collect = true
		case now.Sub(a.pace.collectedAt) >= b.grace():
			a.all.disconnected = true
			b.disconnects++
			a.noteStallLocked(now)
			slow = append(slow, a.reader)
		}
	}

	// A response can also be lost before it is complete.
	switch {
	case !b.shortLocked():
		b.collectAt = time.Time{}
	case b.collectAt.IsZero():
		b.collectAt = now.Add(b.o.PaceWindow)
	case !now.Before(b.collectAt):
		b.collectAt = time.Time{}
		collect = collect || b.used.total() > 0
	}
	return slow, collect
}

// shortLocked reports whether a response is waiting, or has recently been refused.
func (b *Budget) shortLocked() bool { return len(b.continuing)+len(b.beginning)+len(b.refused) > 0 }

// need is a set of parts and owners, whose responses are in the way of other responses.
type need map[any]bool

func (n need) covers(a *Answer) bool {
	if n[a.part] {
		return true
	}
	all := a.owners.all()
	return a.part == large && slices.ContainsFunc(all[:], func(owner any) bool { return n[owner] })
}

// neededLocked returns the memory that waiting and recently refused responses need.
func (b *Budget) neededLocked(now time.Time) need {
	needed := need{}
	add := func(a *Answer, total int64) {
		exceeded := a.exceededLocked(total)
		if exceeded == nil || a.outsideIsFreeLocked() || a.fitsMediumLocked(total) {
			return // The response does not lack memory.
		}

		needed[outside] = true
		if a.isMediumLocked(total) {
			needed[medium] = true
		}
		// Readers within the budget are not in the way of a response that can never fit there.
		if a.padded(total) <= a.callerShare() || b.outside == nil {
			needed[exceeded] = true
		}

		if _, stalled := b.stalled[a.owners.source()]; !stalled {
			b.deprived[a.owners.source()] = now.Add(b.o.PaceWindow)
		}
	}

	for _, queue := range [...][]*waiter{b.continuing, b.beginning} {
		for _, w := range queue {
			add(w.Answer, w.reserved+w.bytes)
		}
	}
	for _, r := range b.refused {
		add(&Answer{b: b, owners: r.owners, sized: r.sized}, r.bytes)
	}
	return needed
}

// behindLocked updates the pace of a. If the memory of a is needed, it returns for how long the client
// has failed to read Pace bytes.
func (a *Answer) behindLocked(now time.Time, needed bool) time.Duration {
	o, p := &a.b.o, &a.pace
	if now.Sub(p.neededAt) > o.PaceWindow {
		// A client that was slow before the shortage gets a whole window.
		*p = pace{}
	}
	if needed {
		p.neededAt = now
	}
	if p.neededAt.IsZero() {
		return 0
	}

	// A window restarts as soon as it is met. Otherwise, the bytes that fill the socket's buffers
	// would give a client that reads nothing a second window.
	if p.own.since.IsZero() || a.taken-p.own.mark >= o.Pace {
		p.own = window{now, a.taken}
		p.allAt = a.all.taken
	}
	if p.connection.since.IsZero() || a.all.taken-p.connection.mark >= o.Pace {
		p.connection = window{now, a.all.taken}
	}

	// A client with several responses may read them in any order, until it has read a whole budget's
	// worth while this response made no progress.
	switch {
	case !needed:
		return 0
	case a.all.taken-p.allAt >= o.Bytes:
		return now.Sub(p.own.since)
	}
	return now.Sub(p.connection.since)
}

// reclaimLocked releases the responses of closed connections, and reports whether there were any.
// gRPC does not free the buffers that it was sending when their connection closed.
func (b *Budget) reclaimLocked() (found bool) {
	for a := range b.unread {
		if a.reader != nil && a.reader.Closed() {
			a.noteLeftLocked()
			a.discardPiecesLocked()
			a.releaseLocked(a.reserved)
			found = true
		}
	}
	if found {
		b.grantLocked()
	}
	return found
}

// noteLeftLocked is called if the client of a has left without reading it. A client that stalls and
// reconnects before it is disconnected has the same effect on others as one that is disconnected.
func (a *Answer) noteLeftLocked() {
	now, p := time.Now(), &a.pace
	if !p.neededAt.IsZero() && now.Sub(p.connection.since) >= a.b.grace() {
		a.noteStallLocked(now)
	}
}

// noteStallLocked keeps the memory of a stalled response from going straight to the next one.
func (a *Answer) noteStallLocked(now time.Time) {
	b := a.b
	if source := a.owners.source(); source != nil {
		b.stalled[source] = now.Add(stalledWindows * b.o.PaceWindow)
		delete(b.deprived, source)
		b.scheduleCheckLocked()
	}
	// The oldest waiters probably belong to the same paused program.
	b.order.GaveUp(now)
}

// givesWayLocked reports whether the source of a has stalled, and other sources have just lacked
// memory. It then leaves them most of the budget, and the place outside it, for their next attempts.
func (a *Answer) givesWayLocked() bool {
	_, stalled := a.b.stalled[a.owners.source()]
	return stalled && len(a.b.deprived) > 0
}
