package core

import (
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/store/watch"
)

// errUnknownQuery is returned for a query kind that the catalog does not support.
var errUnknownQuery = fault.New(fault.Invalid, "unknown query")

// waitingLookup is a blocked lookup. It holds the keys that the answer depends on and the deadline.
type waitingLookup struct {
	spans    []storage.Span
	changes  watch.Subscription // subscription to spans
	deadline timer[*waitingLookup]
}

// admit counts a blocking read, unless too many are waiting.
func (l *Lookups) admit() error {
	if l.count.Add(1) > int64(l.limits.Waiters) {
		l.count.Add(-1)
		l.stats.tooMany.Add(1)
		return errTooManyWaiters
	}
	return nil
}

// release ends a blocking read that admit has counted.
func (l *Lookups) release() { l.count.Add(-1) }

// enter subscribes a lookup to the keys that its answer depends on.
func (l *Lookups) enter(r *LookupRequest) (*waitingLookup, error) {
	id, spans := catalog.Watched(r.Query)
	if spaceUnknown(id) || len(spans) == 0 {
		return nil, errUnknownQuery
	}
	if err := l.admit(); err != nil {
		return nil, err
	}
	w := &waitingLookup{spans: spans}
	w.deadline.value, w.deadline.at = w, l.clock().Add(min(r.Wait, maxWait))
	from := int64(min(r.MinIndex, 1<<62)) + 1 // an older change cannot raise the index above MinIndex
	w.changes = l.hubs[id].Subscribe(spans, from)
	l.mu.Lock()
	l.deadlines.add(&w.deadline)
	l.mu.Unlock()
	l.activity.note()
	return w, nil
}

func (l *Lookups) leave(w *waitingLookup) {
	w.changes.Close()
	l.mu.Lock()
	l.deadlines.remove(&w.deadline)
	l.mu.Unlock()
	l.release()
}

// rechecked returns a channel that the next call of recheck closes.
func (l *Lookups) rechecked() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

// recheck makes every blocked lookup check whether it may continue to wait.
func (l *Lookups) recheck() {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.changed)
	l.changed = make(chan struct{})
}

// tick wakes the lookups whose deadline has passed.
func (l *Lookups) tick(now time.Time) {
	l.flights.expire()
	l.mu.Lock()
	defer l.mu.Unlock()
	for t := l.deadlines.due(now); t != nil; t = l.deadlines.due(now) {
		t.value.changes.Wake()
	}
}
