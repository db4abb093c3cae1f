package watch

import (
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// eventOverhead is the memory that a queued event uses in addition to its key and value.
const eventOverhead = 160

// Event is an event that is shared by all of its watchers. Its previous version is read at most
// once, and each of its two encodings is computed at most once.
type Event struct {
	mvcc.Event

	source     Source
	weight     int64 // memory charged to a queue; not updated when decrypt replaces the value
	mu         sync.Mutex
	decrypted  bool // KV.Value is plaintext
	prevLoaded bool
	prev       *mvcc.KV
	wire       [2][]byte
	runs       *runs // set in the first event of a large revision
}

// Prev returns the previous version of the key, or nil if that version does not exist or has been
// compacted.
func (e *Event) Prev() (*mvcc.KV, error) {
	l := previousLoader{source: e.source}
	defer l.close()
	return l.load(e)
}

// prevSize returns the memory of the previous version, or 0 if it has not been read.
func (e *Event) prevSize() int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.prev == nil {
		return 0
	}
	return int64(len(e.prev.Key)+len(e.prev.Value)) + eventOverhead
}

// previousLoader reads the previous versions of events from one state of the space, which it opens
// when it is first needed.
type previousLoader struct {
	source   Source
	work     *turns.Work
	versions Versions
}

func (l *previousLoader) load(e *Event) (*mvcc.KV, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.prevLoaded || e.PrevRevision == 0 || l.source == nil {
		return e.prev, nil
	}
	if l.versions == nil {
		versions, err := l.source.Versions(l.work)
		if err != nil {
			return nil, err
		}
		l.versions = versions
	}
	kv, ok, err := l.versions.Previous(&e.Event)
	if err != nil {
		return nil, err
	}
	if e.prevLoaded = true; ok {
		e.prev = &kv
	}
	return e.prev, nil
}

func (l *previousLoader) close() {
	if l.versions != nil {
		_ = l.versions.Close() // Previous has returned any error of the iterator
	}
}

// Encoded returns the result of encode for the event, including the previous version if withPrev is
// set. encode is called only once for each of the two encodings, regardless of the number of
// watchers, so every caller must pass the same function. The caller must not modify the returned
// bytes.
func (e *Event) Encoded(withPrev bool, encode func(e *Event, prev *mvcc.KV) []byte) ([]byte, error) {
	form := 0
	var prev *mvcc.KV
	if withPrev {
		form = 1
		var err error
		if prev, err = e.Prev(); err != nil {
			return nil, err
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.wire[form] == nil {
		e.wire[form] = encode(e, prev)
	}
	return e.wire[form], nil
}

// runs holds the encodings of sequences of events that begin with the same event.
type runs struct {
	mu     sync.Mutex // held while encoding, so that concurrent watchers share the work; acquired before Event.mu
	byForm map[any]run
}

type run struct {
	events []*Event
	parts  [][]byte
}

// EncodedRun returns the result of encode for events, which must not be empty. Watchers that have the
// same events and the same comparable form share one encoding, so a large revision costs its encoding
// only once. The caller must not modify events or the result.
func EncodedRun(events []*Event, form any, encode func() ([][]byte, error)) ([][]byte, error) {
	first := events[0]
	first.mu.Lock()
	if first.runs == nil {
		first.runs = &runs{byForm: map[any]run{}}
	}
	r := first.runs
	first.mu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.byForm[form]; slices.Equal(known.events, events) {
		return known.parts, nil
	}
	parts, err := encode()
	if err == nil {
		r.byForm[form] = run{events, parts}
	}
	return parts, err
}

// newEvent returns an event that is not decrypted yet.
func newEvent(e mvcc.Event, source Source) *Event {
	return &Event{Event: e, source: source, weight: int64(len(e.KV.Key)+len(e.KV.Value)) + eventOverhead}
}

func (e *Event) size() int64 { return e.weight }
