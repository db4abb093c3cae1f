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
	maxCacheBytes        = 16 << 20          // total size
	maxCachedAnswerBytes = maxCacheBytes / 4 // size of one answer, including its encodings
	maxCachedEncodings   = 8                 // encodings per answer
	instanceBytes        = 2 << 10           // approximate overhead of an instance's structs and maps, excluding strings
)

// answerCache caches the instances of services, which are queried far more often than they change.
// Every change to a service updates one index row, which shows whether a cached answer is still
// valid. A query therefore reads one row instead of three rows per instance. Callers check
// permissions before they use the cache.
type answerCache struct {
	mu      sync.Mutex
	entries map[catalog.Query]*cachedAnswer
	bytes   int
}

type cachedAnswer struct {
	cache   *answerCache
	query   catalog.Query
	machine *state.Machine // source of the answer; replacing a corrupt state machine invalidates its cached answers
	answer  datedAnswer
	validAt atomic.Int64 // catalog revision at which the answer is known to be valid
	bytes   int          // guarded by cache.mu

	mu        sync.Mutex // held while encoding, so that concurrent callers share the work; acquired before cache.mu
	encodings map[string][]byte
}

// get returns the answer to an instances query, from the cache if possible.
func (k *answerCache) get(m *state.Machine, q catalog.Query, shared *flights) (datedAnswer, error) {
	space := m.Space(mvcc.SpaceCatalog)
	revision := space.Revision()
	k.mu.Lock()
	old := k.entries[q]
	k.mu.Unlock()
	if old != nil && old.machine == m {
		if old.validAt.Load() >= revision {
			return old.share(space), nil
		}
		_, spans := catalog.Watched(q)
		changed, err := space.LastModified(m.Engine(), spans[0])
		if err != nil {
			return datedAnswer{}, err
		}
		if uint64(changed) == old.answer.Index {
			old.validAt.Store(revision)
			return old.share(space), nil
		}
	}
	s, err := shared.do(m, q)
	if err != nil || len(s.Instances) == 0 || len(s.Instances) > maxCachedAnswerBytes/instanceBytes { // skip empty answers, because any client can query nonexistent names
		return s, err
	}
	return k.insert(m, q, s).share(space), nil
}

// insert adds s to the cache and returns the cache entry.
func (k *answerCache) insert(m *state.Machine, q catalog.Query, s datedAnswer) *cachedAnswer {
	k.mu.Lock()
	defer k.mu.Unlock()
	if old := k.entries[q]; old != nil {
		if old.machine == m && old.answer.Index >= s.Index { // a concurrent caller has already cached the answer
			return old
		}
		k.dropLocked(old)
	}
	a := &cachedAnswer{cache: k, query: q, machine: m, answer: s, encodings: map[string][]byte{}}
	k.entries[q] = a
	if !k.growLocked(a, len(catalog.AppendAnswer(nil, &s.Answer))+instanceBytes*len(s.Instances)) {
		k.dropLocked(a)
	}
	return a
}

// growLocked reserves more bytes for a, evicting other entries if necessary. It reports whether the
// reservation succeeded.
func (k *answerCache) growLocked(a *cachedAnswer, bytes int) bool {
	if k.entries[a.query] != a || a.bytes+bytes > maxCachedAnswerBytes {
		return false
	}
	a.bytes += bytes
	k.bytes += bytes
	for _, other := range k.entries { // evict in random order
		if k.bytes <= maxCacheBytes {
			break
		}
		if other != a {
			k.dropLocked(other)
		}
	}
	return true
}

func (k *answerCache) dropLocked(a *cachedAnswer) {
	delete(k.entries, a.query)
	k.bytes -= a.bytes
}

// share returns the cached answer. The caller must clone it before reordering or filtering it.
func (a *cachedAnswer) share(space *mvcc.Space) datedAnswer {
	s := a.answer
	s.cached, s.compacted = a, uint64(max(space.CompactRevision(), 0))
	return s
}

// Encoded returns the result of encode. The result is cached per form until the answer changes. The
// form parameter must identify every input to the encoding other than the answer's rows. The caller
// must not modify the returned bytes.
func (a *Answer) Encoded(form string, encode func() ([]byte, error)) ([]byte, error) {
	k := a.cached
	if k == nil {
		return encode()
	}
	k.mu.Lock()
	b, ok := k.encodings[form]
	if b == nil && (ok || len(k.encodings) >= maxCachedEncodings) {
		k.mu.Unlock()
		return encode()
	}
	defer k.mu.Unlock()
	if ok {
		return b, nil
	}
	b, err := encode()
	k.cache.mu.Lock()
	defer k.cache.mu.Unlock()
	if k.encodings[form] = nil; err == nil && k.cache.growLocked(k, len(form)+cap(b)) { // a nil entry lets later callers encode concurrently
		k.encodings[form] = b
	}
	return b, err
}
