package watch

import (
	"sync"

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
}

// Prev returns the previous version of the key, or nil if that version does not exist or has been
// compacted.
func (e *Event) Prev() (*mvcc.KV, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.prevLocked()
}

func (e *Event) prevLocked() (*mvcc.KV, error) {
	if e.prevLoaded || e.PrevRevision == 0 || e.source == nil {
		return e.prev, nil
	}
	lookup, at := e.source.KeyAt, e.PrevRevision
	if at == e.KV.ModRevision {
		// The previous version was written in the same transaction and was never visible to
		// clients. Return the version from before the transaction instead.
		lookup = e.source.KeyBefore
	}
	kv, ok, err := lookup(e.KV.Key, at)
	if err != nil {
		return nil, err
	}
	e.prevLoaded = true
	if ok {
		e.prev = &kv
	}
	return e.prev, nil
}

// Encoded returns the result of encode for the event, including the previous version if withPrev is
// set. encode is called only once for each of the two encodings, regardless of the number of
// watchers, so every caller must pass the same function. The caller must not modify the returned
// bytes.
func (e *Event) Encoded(withPrev bool, encode func(e *Event, prev *mvcc.KV) []byte) ([]byte, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	form := 0
	var prev *mvcc.KV
	if withPrev {
		form = 1
		var err error
		if prev, err = e.prevLocked(); err != nil {
			return nil, err
		}
	}
	if e.wire[form] == nil {
		e.wire[form] = encode(e, prev)
	}
	return e.wire[form], nil
}

// newEvent returns an event that is not decrypted yet.
func newEvent(e mvcc.Event, source Source) *Event {
	return &Event{Event: e, source: source, weight: int64(len(e.KV.Key)+len(e.KV.Value)) + eventOverhead}
}

func (e *Event) size() int64 { return e.weight }
