package core

import (
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// The bounds of kept answers.
const (
	keptBytes     = 16 << 20      // of all
	keptOneBytes  = keptBytes / 4 // of one, with its encodings
	keptEncodings = 8             // of one
	instanceBytes = 2 << 10       // about what the structures and maps of an instance take beside its texts
)

// keptAnswers holds the instances of services, which many ask for far more often than they change. The row that each change of a service
// touches says whether an answer still holds, so a query reads one row and not three for each instance. Rights are checked before.
type keptAnswers struct {
	mu    sync.Mutex
	by    map[catalog.Query]*keptAnswer
	bytes int
}

type keptAnswer struct {
	all     *keptAnswers
	query   catalog.Query
	machine *state.Machine // that it was read from: a state that replaces a damaged one must not get its answers
	answer  datedAnswer
	holdsAt atomic.Int64 // a revision of the catalog
	bytes   int          // guarded by all.mu

	mu        sync.Mutex // held while it is encoded, so that those who ask at once wait for one encoding; before all.mu
	encodings map[string][]byte
}

// look answers a query for instances.
func (k *keptAnswers) look(m *state.Machine, q catalog.Query, shared *flights) (datedAnswer, error) {
	space := m.Space(mvcc.SpaceCatalog)
	revision := space.Revision()
	k.mu.Lock()
	old := k.by[q]
	k.mu.Unlock()
	if old != nil && old.machine == m {
		if old.holdsAt.Load() >= revision {
			return old.share(space), nil
		}
		_, spans := catalog.Watched(q)
		changed, err := space.LastModified(m.Engine(), spans[0])
		if err != nil {
			return datedAnswer{}, err
		}
		if uint64(changed) == old.answer.Index {
			old.holdsAt.Store(revision)
			return old.share(space), nil
		}
	}
	s, err := shared.look(m, q)
	if err != nil || len(s.Instances) == 0 || len(s.Instances) > keptOneBytes/instanceBytes { // anybody can ask for names that do not exist
		return s, err
	}
	return k.keep(m, q, s).share(space), nil
}

// keep returns the kept form of s.
func (k *keptAnswers) keep(m *state.Machine, q catalog.Query, s datedAnswer) *keptAnswer {
	k.mu.Lock()
	defer k.mu.Unlock()
	if old := k.by[q]; old != nil {
		if old.machine == m && old.answer.Index >= s.Index { // somebody who asked at the same time
			return old
		}
		k.dropLocked(old)
	}
	a := &keptAnswer{all: k, query: q, machine: m, answer: s, encodings: map[string][]byte{}}
	k.by[q] = a
	if !k.growLocked(a, len(catalog.AppendAnswer(nil, &s.Answer))+instanceBytes*len(s.Instances)) {
		k.dropLocked(a)
	}
	return a
}

// growLocked makes room for more bytes of a, and reports whether it may have them.
func (k *keptAnswers) growLocked(a *keptAnswer, bytes int) bool {
	if k.by[a.query] != a || a.bytes+bytes > keptOneBytes {
		return false
	}
	a.bytes += bytes
	k.bytes += bytes
	for _, other := range k.by { // in no order
		if k.bytes <= keptBytes {
			break
		}
		if other != a {
			k.dropLocked(other)
		}
	}
	return true
}

func (k *keptAnswers) dropLocked(a *keptAnswer) {
	delete(k.by, a.query)
	k.bytes -= a.bytes
}

// share returns a copy that the caller may reorder and shorten.
func (a *keptAnswer) share(space *mvcc.Space) datedAnswer {
	s := a.answer.clone()
	s.kept, s.compacted = a, uint64(max(space.CompactRevision(), 0))
	return s
}

// Encoded returns the result of encode, or that of an earlier call with the same form while the answer has not changed. form has to name
// everything beside the answer's rows that the bytes depend on. They must not be modified.
func (a *Answer) Encoded(form string, encode func() ([]byte, error)) ([]byte, error) {
	k := a.kept
	if k == nil {
		return encode()
	}
	k.mu.Lock()
	b, ok := k.encodings[form]
	if b == nil && (ok || len(k.encodings) >= keptEncodings) {
		k.mu.Unlock()
		return encode()
	}
	defer k.mu.Unlock()
	if ok {
		return b, nil
	}
	b, err := encode()
	k.all.mu.Lock()
	defer k.all.mu.Unlock()
	if k.encodings[form] = nil; err == nil && k.all.growLocked(k, len(form)+cap(b)) { // nil: the next ones need not wait for each other
		k.encodings[form] = b
	}
	return b, err
}
