package core

import (
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Limits of the answer cache.
const (
	keptBytes     = 16 << 20      // total size
	keptOneBytes  = keptBytes / 4 // size of one answer, including its encodings
	keptEncodings = 8             // encodings per answer
	instanceBytes = 2 << 10       // approximate overhead of an instance's structs and maps, excluding strings
)

// keptAnswers caches the instances of services, which are queried far more often than they change.
// Every change to a service updates one index row, which shows whether a cached answer is still
// valid. A query therefore reads one row instead of three rows per instance. Callers check
// permissions before they use the cache.
type keptAnswers struct {
	mu    sync.Mutex
	by    map[catalog.Query]*keptAnswer
	bytes int
}

type keptAnswer struct {
	all     *keptAnswers
	query   catalog.Query
	machine *state.Machine // source of the answer; answers from a corrupt state must not outlive its replacement
	answer  datedAnswer
	holdsAt atomic.Int64 // catalog revision at which the answer is known to be valid
	bytes   int          // guarded by cache.mu

	mu        sync.Mutex // held while encoding, so that concurrent callers share the work; acquired before cache.mu
	encodings map[string][]byte
}

// look returns the answer to an instances query, from the cache if possible.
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
	if err != nil || len(s.Instances) == 0 || len(s.Instances) > keptOneBytes/instanceBytes { // skip empty answers, because any client can query nonexistent names
		return s, err
	}
	return k.keep(m, q, s).share(space), nil
}

// keep adds s to the cache and returns the cache entry.
func (k *keptAnswers) keep(m *state.Machine, q catalog.Query, s datedAnswer) *keptAnswer {
	k.mu.Lock()
	defer k.mu.Unlock()
	if old := k.by[q]; old != nil {
		if old.machine == m && old.answer.Index >= s.Index { // a concurrent caller has already cached it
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

// growLocked reserves more bytes for a, evicting other entries if necessary. It reports whether the
// reservation succeeded.
func (k *keptAnswers) growLocked(a *keptAnswer, bytes int) bool {
	if k.by[a.query] != a || a.bytes+bytes > keptOneBytes {
		return false
	}
	a.bytes += bytes
	k.bytes += bytes
	for _, other := range k.by { // evict in random order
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

// share returns a copy that the caller may reorder and truncate.
func (a *keptAnswer) share(space *mvcc.Space) datedAnswer {
	s := a.answer.clone()
	s.kept, s.compacted = a, uint64(max(space.CompactRevision(), 0))
	return s
}

// Encoded returns the result of encode, or the cached result of an earlier call with the same form
// if the answer has not changed since. form must identify everything other than the answer's rows
// that affects the encoding. The caller must not modify the returned bytes.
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
	if k.encodings[form] = nil; err == nil && k.all.growLocked(k, len(form)+cap(b)) { // a nil entry lets later callers encode concurrently
		k.encodings[form] = b
	}
	return b, err
}
