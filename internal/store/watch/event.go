package watch

import (
	"sync"

	"holdfast.dev/holdfast/internal/store/mvcc"
)

// eventOverhead is the memory that one event takes in a queue beside its key and value.
const eventOverhead = 160

// Event is one event, shared by all of its watchers: the version that it replaced is read at most once, and each of its two
// encodings is computed at most once.
type Event struct {
	mvcc.Event

	source    Source
	weight    int64 // memory in a queue; does not change when decrypt replaces the value
	mu        sync.Mutex
	decrypted bool // KV.Value is in plain text
	looked    bool
	prev      *mvcc.KV
	wire      [2][]byte
}

// Prev returns the version that the event replaced; nil if there was none or if it has been compacted.
func (e *Event) Prev() (*mvcc.KV, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.prevLocked()
}

func (e *Event) prevLocked() (*mvcc.KV, error) {
	if e.looked || e.PrevRevision == 0 || e.source == nil {
		return e.prev, nil
	}
	look, at := e.source.KeyAt, e.PrevRevision
	if at == e.KV.ModRevision {
		// The replaced version was written in the same transaction, so no client has seen it: return the version before the transaction.
		look = e.source.KeyBefore
	}
	kv, ok, err := look(e.KV.Key, at)
	if err != nil {
		return nil, err
	}
	e.looked = true
	if ok {
		e.prev = &kv
	}
	return e.prev, nil
}

// Encoded returns the event as encode encodes it, with the replaced version if withPrev is set. encode is called once for each of the
// two encodings, whatever the number of watchers, so every caller must pass the same function. The caller must not change the bytes.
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
