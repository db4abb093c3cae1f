package testkit

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// Ledger records the writes of a test's clients, and checks a store against them. A key must have
// the state of its last acknowledged write, or of a later write that got no answer.
//
// The zero value is an empty ledger. It is safe for concurrent use, but the writes of one key must
// not overlap.
type Ledger struct {
	mu     sync.Mutex
	keys   map[string]keyWrites
	acked  int64
	frozen bool
}

// keyWrites has the states that a key may have.
type keyWrites struct {
	acked      keyState
	unanswered []keyState
}

// keyState is the result of a write. The zero value is a key that does not exist.
type keyState struct {
	exists bool
	value  string
}

// Put records a write before it is sent. The caller calls acknowledge if the write succeeds.
func (l *Ledger) Put(key, value string) (acknowledge func()) {
	return l.send(key, keyState{exists: true, value: value})
}

// Delete is like Put, but records a deletion.
func (l *Ledger) Delete(key string) (acknowledge func()) { return l.send(key, keyState{}) }

func (l *Ledger) send(key string, state keyState) (acknowledge func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.keys == nil {
		l.keys = map[string]keyWrites{}
	}
	writes := l.keys[key]
	// Clip makes append copy the slice, which a clone of the ledger may share.
	writes.unanswered = append(slices.Clip(writes.unanswered), state)
	l.keys[key] = writes
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if !l.frozen {
			l.keys[key] = keyWrites{acked: state}
			l.acked++
		}
	}
}

// Wrote records a write that has ended with err, and returns err.
func (l *Ledger) Wrote(key, value string, err error) error {
	if acknowledge := l.Put(key, value); err == nil {
		acknowledge()
	}
	return err
}

// Deleted is like Wrote, but records a deletion.
func (l *Ledger) Deleted(key string, err error) error {
	if acknowledge := l.Delete(key); err == nil {
		acknowledge()
	}
	return err
}

// Freeze sets whether acknowledgements are ignored. A test freezes the ledger while members still
// answer from disks that it has already replaced.
func (l *Ledger) Freeze(frozen bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen = frozen
}

// Clear forgets all keys.
func (l *Ledger) Clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.keys)
}

// Clone returns an independent ledger with the same keys, for a copy of the store.
func (l *Ledger) Clone() *Ledger {
	l.mu.Lock()
	defer l.mu.Unlock()
	return &Ledger{keys: maps.Clone(l.keys)}
}

// Acknowledged returns the number of acknowledged writes and deletions.
func (l *Ledger) Acknowledged() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acked
}

// Keys returns the recorded keys in order, including those that may not exist.
func (l *Ledger) Keys() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.keys))
}

// Certain returns the keys that must exist and can have only one value, with their values.
func (l *Ledger) Certain() map[string]string {
	l.mu.Lock()
	defer l.mu.Unlock()
	values := map[string]string{}
	for key, writes := range l.keys {
		if writes.acked.exists && len(writes.unanswered) == 0 {
			values[key] = writes.acked.value
		}
	}
	return values
}

// MaybeCreated reports whether key exists only if a write without an answer has created it.
func (l *Ledger) MaybeCreated(key string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	writes := l.keys[key]
	return !writes.acked.exists && slices.ContainsFunc(writes.unanswered, func(s keyState) bool { return s.exists })
}

// Compare returns an error unless the recorded writes explain have, the content of the store.
func (l *Ledger) Compare(have map[string]string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.compareLocked(have)
}

// Settle is like Compare. If it succeeds, have decides the outcome of the writes without an answer,
// and later comparisons require the same outcome. No write may be in flight.
func (l *Ledger) Settle(have map[string]string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.compareLocked(have); err != nil {
		return err
	}
	clear(l.keys)
	for key, value := range have {
		l.keys[key] = keyWrites{acked: keyState{exists: true, value: value}}
	}
	return nil
}

func (l *Ledger) compareLocked(have map[string]string) error {
	var wrong []string
	for key, writes := range l.keys {
		value, exists := have[key]
		if mismatch := writes.mismatch(keyState{exists, value}); mismatch != "" {
			wrong = append(wrong, key+" "+mismatch)
		}
	}
	for key := range have {
		if _, recorded := l.keys[key]; !recorded {
			wrong = append(wrong, key+" exists, but no write explains it")
		}
	}
	if len(wrong) == 0 {
		return nil
	}
	const shown = 10
	slices.Sort(wrong)
	return fmt.Errorf("wrong keys: %d, with %d recorded: %s", len(wrong), len(l.keys), strings.Join(wrong[:min(shown, len(wrong))], "; "))
}

// mismatch says why the key cannot have the state got, or returns "" if it can.
func (w keyWrites) mismatch(got keyState) string {
	switch {
	case got == w.acked || slices.Contains(w.unanswered, got):
		return ""
	case !got.exists:
		return "was acknowledged and is lost"
	case w.acked.exists:
		return fmt.Sprintf("is %.40q (%d bytes), want %.40q (%d bytes)", got.value, len(got.value), w.acked.value, len(w.acked.value))
	case len(w.unanswered) == 0:
		return "exists after its acknowledged deletion"
	}
	return fmt.Sprintf("is %.40q (%d bytes), want no key or the value of a write without an answer", got.value, len(got.value))
}
