package core

import (
	"errors"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Limits of the cache of encodings.
const (
	maxCacheBytes        = 16 << 20          // total size
	maxCachedAnswerBytes = maxCacheBytes / 4 // size of one entry
	maxCachedEncodings   = 8                 // encodings per answer
	cachedAnswerBytes    = 512               // overhead of an entry
	instanceBytes        = 2 << 10           // approximate overhead of an instance's structs and maps, excluding strings
)

// answerCache serves the catalog queries that span many nodes from memory, and caches the encoded
// instances of services. Callers check permissions before they use the cache.
type answerCache struct {
	turn     chan struct{} // holds a value while a caller uses the next three fields, because it can wait for the disk
	machine  *state.Machine
	mirror   catalog.Mirror
	tooLarge bool // the catalog exceeds the memory for the mirror

	mu      sync.Mutex
	entries map[catalog.Query]*cachedAnswer
	bytes   int
}

// cachedAnswer holds the encodings of one answer.
type cachedAnswer struct {
	cache   *answerCache
	query   catalog.Query
	machine *state.Machine // source of the answer; replacing a corrupt state machine invalidates its cached answers
	index   uint64
	answer  atomic.Pointer[catalog.Answer] // set only by readRows
	bytes   int                            // guarded by cache.mu

	mu        sync.Mutex // held while encoding, so that concurrent callers share the work; acquired before cache.mu
	encodings map[string][]byte
}

// get returns the answer to a mirrored query. memoryBytes limits the mirror, unless it is 0.
func (k *answerCache) get(m *state.Machine, q catalog.Query, memoryBytes int64, shared *flights) (s datedAnswer, err error) {
	space := m.Space(mvcc.SpaceCatalog)
	answer, fits, err := k.readMirror(m, q, memoryBytes)
	if !fits || errors.Is(err, mvcc.ErrCompacted) {
		return k.readRows(m, q, shared)
	}
	s = datedAnswer{Answer: answer, exact: true, shared: true, compacted: uint64(max(space.CompactRevision(), 0))}
	if err == nil && len(s.Instances) > 0 { // any client can ask for names that do not exist
		s.cached = k.entry(m, q, s.Index)
	}
	return s, err
}

// readMirror answers q from the mirror, if the catalog fits in memoryBytes.
func (k *answerCache) readMirror(m *state.Machine, q catalog.Query, memoryBytes int64) (a catalog.Answer, fits bool, err error) {
	k.turn <- struct{}{}
	defer func() { <-k.turn }()
	space := m.Space(mvcc.SpaceCatalog)
	if k.tooLarge { // a catalog near the limit must not be read again and again
		memoryBytes -= memoryBytes / 8
	}
	if k.tooLarge = memoryBytes > 0 && catalog.MirrorBytes(space) > memoryBytes; k.tooLarge || k.machine != m {
		k.machine, k.mirror = m, catalog.Mirror{}
	}
	if !k.tooLarge {
		a, err = k.mirror.Read(m.Engine(), space, q)
	}
	return a, !k.tooLarge, err
}

// readRows answers q without the mirror. It keeps the instances of a service beside their encodings,
// and checks them against the one row that every change of the service updates.
func (k *answerCache) readRows(m *state.Machine, q catalog.Query, shared *flights) (datedAnswer, error) {
	space := m.Space(mvcc.SpaceCatalog)
	k.mu.Lock()
	old := k.entries[q]
	k.mu.Unlock()
	if old != nil && old.machine == m && old.answer.Load() != nil {
		_, spans := catalog.Watched(q)
		if changed, err := space.LastModified(m.Engine(), spans[0]); err != nil || uint64(changed) == old.index {
			return datedAnswer{Answer: *old.answer.Load(), exact: true, shared: true, cached: old, compacted: uint64(max(space.CompactRevision(), 0))}, err
		}
	}
	s, err := shared.do(m, q)
	if err != nil || len(s.Instances) == 0 {
		return s, err
	}
	if s.cached = k.entry(m, q, s.Index); s.cached != nil && len(s.Instances) <= maxCachedAnswerBytes/instanceBytes {
		answer := s.Answer
		size := len(catalog.AppendAnswer(nil, &answer)) + instanceBytes*len(answer.Instances)
		k.mu.Lock()
		defer k.mu.Unlock()
		if s.shared = s.cached.answer.Load() == nil && k.growLocked(s.cached, size); s.shared {
			s.cached.answer.Store(&answer)
		}
	}
	return s, nil
}

// entry returns the entry for the answer with the given index, or nil if a later answer has replaced it.
func (k *answerCache) entry(m *state.Machine, q catalog.Query, index uint64) *cachedAnswer {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch old := k.entries[q]; {
	case old == nil:
	case old.machine != m || old.index < index:
		k.dropLocked(old)
	case old.index == index:
		return old
	default:
		return nil
	}
	a := &cachedAnswer{cache: k, query: q, machine: m, index: index, encodings: map[string][]byte{}}
	k.entries[q] = a
	k.growLocked(a, cachedAnswerBytes+len(q.Name))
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
