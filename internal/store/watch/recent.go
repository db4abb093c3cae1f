package watch

import (
	"sort"
	"sync"

	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	recentBytes  = 4 << 20
	recentEvents = recentBytes / eventOverhead // more events than this never fit
)

// recent caches the events of the latest revisions while watches are lagging. Thousands of watches
// on one prefix can fall behind together. If each of them read and encoded the same events
// separately, they would fall ever further behind.
//
// The cache does not serve watches that request previous versions, because an event retains its
// previous version, which may be far larger than the event itself.
type recent struct {
	mu          sync.Mutex // leaf lock
	events      []*Event   // all events from first to last, in order; never overwritten, because readers keep the slice
	first, last int64      // range of cached revisions

	// The following fields are used only by the applier.
	bytes int64
	left  int64 // bytes that may still be added once no watch is lagging
}

// add caches the events of a Dispatch call. The lagging parameter indicates whether a watch has
// missed any of the events.
func (r *recent) add(revs []mvcc.RevisionEvents, source Source, lagging bool) {
	if lagging {
		r.left = recentBytes
	}
	if r.left <= 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, rev := range revs {
		if rev.Revision != r.last+1 {
			r.events, r.bytes, r.first = nil, 0, rev.Revision
		}
		r.last = rev.Revision
		if len(rev.Events) > recentEvents {
			r.left = 0
			break
		}
		for _, e := range rev.Events {
			shared := newEvent(e, source)
			r.events, r.bytes, r.left = append(r.events, shared), r.bytes+shared.size(), r.left-shared.size()
		}
	}
	for len(r.events) > 0 && (r.bytes > recentBytes || r.events[0].KV.ModRevision < r.first) {
		r.first = r.events[0].KV.ModRevision + 1
		r.events, r.bytes = r.events[1:], r.bytes-r.events[0].size()
	}
	if r.left <= 0 || len(r.events) == 0 {
		r.events, r.bytes, r.first, r.last = nil, 0, 0, 0
	}
}

// forget drops all events. Only the applier calls it.
func (r *recent) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events, r.bytes, r.first, r.last, r.left = nil, 0, 0, 0, 0
}

// read returns the events for w in the inclusive revision range [from, to], in complete revisions.
// read may stop early and returns the first revision that was not examined. The boolean result is
// false if the start revision is not cached.
func (r *recent) read(w *watcher, from, to int64) (events []*Event, next int64, ok bool) {
	r.mu.Lock()
	all, first, last := r.events, r.first, r.last
	r.mu.Unlock()
	if w.prev || from < first || from > last {
		return nil, 0, false
	}
	all = all[sort.Search(len(all), func(i int) bool { return all[i].KV.ModRevision >= from }):]
	size, at := int64(0), from
	for _, e := range all {
		if e.KV.ModRevision != at {
			if at = e.KV.ModRevision; at > to || size >= catchUpBytes || len(events) >= catchUpRevisions {
				return events, at, true
			}
		}
		if w.span.Contains(e.KV.Key) && w.wants(e.Type) {
			events, size = append(events, e), size+e.size()
		}
	}
	return events, last + 1, true
}
