package core

import (
	"errors"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Limits of the answer cache.
const (
	defaultCatalogBytes = 512 << 20
	maxCachedEncodings  = 8    // encodings per answer
	cachedAnswerBytes   = 768  // overhead of an entry
	changedNodeBytes    = 96   // overhead of a node in a change that an entry has not applied
	preloadRows         = 256  // catalog rows for each instance that is read singly before preload reads the rest
	maxBacklog          = 4096 // revisions by which the cache or an entry may lag before it is dropped
)

// answerCache holds the answers to catalog queries that span nodes, and their encodings. It follows
// the revision log, and notes each change in the entries that it affects. The next query for such an
// entry reads the changed nodes again. Callers check permissions before they use the cache.
//
// The locks that are held while reading the disk are channels. They are acquired before mu.
type answerCache struct {
	limit     int64         // of bytes
	following chan struct{} // held while reading the revision log, and to change machine or revision

	mu        sync.Mutex
	machine   *state.Machine         // replacing a corrupt state machine invalidates its answers
	revision  int64                  // the entries know all changes up to here
	entries   map[string]*cacheEntry // by the key of their topic
	bytes     int64
	missed    int64 // instances in the answers that were read from scratch
	preloaded bool
}

// cacheEntry tracks the answer to one query. A dropped entry learns of no further changes, but still
// serves the callers that have found it before.
type cacheEntry struct {
	topic   string
	reading chan struct{} // held while advancing the answer, so that concurrent callers share the work

	// answerCache.mu guards these fields.
	answer  *cachedAnswer
	changes []*catalog.Change // all changes of the topic after the answer's revision, up to known
	known   int64
	changed int64 // an answer before this revision is out of date
	bytes   int64
}

// cachedAnswer is one version of an entry's answer.
type cachedAnswer struct {
	view  catalog.View
	cache *answerCache
	entry *cacheEntry

	mu        sync.Mutex // held while encoding, so that concurrent callers share the work; acquired before cache.mu
	encodings map[string][]byte
}

// get returns the answer to a query that spans nodes.
func (k *answerCache) get(m *state.Machine, work *turns.Work, q catalog.Query) (datedAnswer, error) {
	e, a, needed, err := k.find(m, q)
	if err == nil && a.view.Revision < needed {
		cold := a.view.Revision == 0
		if a, err = k.advance(m, work, q, e, needed); err == nil && cold && k.countMiss(m, len(a.view.Instances)) {
			err = k.preload(m, a.view.Revision)
		}
	}
	if errors.Is(err, mvcc.ErrCompacted) { // a compaction has overtaken the read
		return readAnswer(m, work, q)
	} else if err != nil {
		return datedAnswer{}, err
	}
	s := datedAnswer{Answer: a.view.Answer, exact: true, shared: true, servicesIndex: a.view.ServicesIndex}
	s.compacted = uint64(max(m.Space(mvcc.SpaceCatalog).CompactRevision(), 0))
	if len(s.Instances) > 0 { // a list of services can differ between callers without counting as filtered
		s.cached = a
	}
	return s, nil
}

// find returns the entry for q, its answer, and the revision that an answer needs to be current.
func (k *answerCache) find(m *state.Machine, q catalog.Query) (e *cacheEntry, a *cachedAnswer, needed int64, err error) {
	_, topic := catalog.Watched(q)
	revision := m.Space(mvcc.SpaceCatalog).Revision()
	k.mu.Lock()
	if e = k.entries[string(topic[0].Start)]; e == nil || k.machine != m || k.revision < revision {
		k.mu.Unlock()
		k.following <- struct{}{} // an entry that was added in the middle of follow would miss changes
		defer func() { <-k.following }()
		if err := k.follow(m, revision); err != nil {
			return nil, nil, 0, err
		}
		k.mu.Lock()
		e = k.entries[string(topic[0].Start)]
	}
	defer k.mu.Unlock()
	if e == nil {
		e = k.addLocked(string(topic[0].Start))
	}
	e.known = max(e.known, k.revision)
	return e, e.answer, e.changed, nil
}

// addLocked adds an entry without an answer. The caller also holds k.following.
func (k *answerCache) addLocked(topic string) *cacheEntry {
	e := &cacheEntry{topic: topic, reading: make(chan struct{}, 1), answer: new(cachedAnswer), changed: k.revision}
	k.entries[topic] = e
	return e
}

// countMiss counts instances that were read from scratch, and reports whether to call preload.
func (k *answerCache) countMiss(m *state.Machine, instances int) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.missed += int64(instances); k.preloaded || k.missed*preloadRows <= m.Space(mvcc.SpaceCatalog).Keys() {
		return false
	}
	k.preloaded = true
	return true
}

// preload reads the instances of the services that existed at a revision, if they all fit. One pass
// over the nodes is much cheaper than a miss for each service. Cached answers do not wait for it.
func (k *answerCache) preload(m *state.Machine, existed int64) error {
	space := m.Space(mvcc.SpaceCatalog)
	topics, err := catalog.InstanceTopics(m.Engine(), space, existed)
	var added []*cacheEntry
	k.following <- struct{}{}
	k.mu.Lock()
	revision, free := k.revision, k.limit-k.bytes-cachedAnswerBytes*int64(len(topics))
	for i := range topics {
		if topic := string(topics[i].Key); k.machine == m && k.entries[topic] == nil && free > space.LiveBytes() {
			e := k.addLocked(topic)
			e.reading <- struct{}{} // no other caller knows the entry yet
			added = append(added, e)
		}
	}
	k.mu.Unlock()
	<-k.following
	if len(added) == 0 {
		return err
	}
	views, err := catalog.InstanceViews(m.Engine(), space, revision, free)
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, e := range added {
		if view, ok := views[e.topic]; ok {
			k.storeLocked(e, view, 0)
		} else {
			k.dropLocked(e)
		}
		<-e.reading
	}
	return err
}

// follow tells the entries of all changes up to revision. The caller holds k.following.
func (k *answerCache) follow(m *state.Machine, revision int64) (err error) {
	if k.machine == m && k.revision >= revision {
		return nil
	}
	usable := k.machine == m && revision-k.revision <= maxBacklog
	if usable {
		err = catalog.ReadChanges(m.Engine(), m.Space(mvcc.SpaceCatalog), k.revision, revision, k.note)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.machine, k.revision = m, revision; !usable || err != nil {
		k.entries, k.bytes, k.missed, k.preloaded = map[string]*cacheEntry{}, 0, 0, false
	}
	if errors.Is(err, mvcc.ErrCompacted) {
		return nil
	}
	return err
}

// note records a change of a topic.
func (k *answerCache) note(topic []byte, c *catalog.Change) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if e := k.entries[string(topic)]; e != nil {
		e.changes, e.changed, e.known = append(e.changes, c), c.Revision, c.Revision
		if len(e.changes) > maxBacklog || !k.resizeLocked(e, e.bytes+changeBytes(c)) {
			k.dropLocked(e)
		}
	}
}

func changeBytes(changes ...*catalog.Change) (bytes int64) {
	for _, c := range changes {
		bytes += changedNodeBytes * int64(len(c.Nodes))
	}
	return bytes
}

// advance returns an answer of e that is at least as new as needed. It delays no other query.
func (k *answerCache) advance(m *state.Machine, work *turns.Work, q catalog.Query, e *cacheEntry, needed int64) (*cachedAnswer, error) {
	e.reading <- struct{}{}
	defer func() { <-e.reading }()
	k.mu.Lock()
	old, changes, revision := e.answer, e.changes, e.known
	k.mu.Unlock()
	if old.view.Revision >= needed {
		return old, nil
	}
	if old.view.Revision > 0 {
		work = nil // all callers share the cost of the changes, and an abandoned read would drop the entry
	}
	view, err := old.view.Advance(storage.Metered(m.Engine(), work), m.Space(mvcc.SpaceCatalog), q, revision, changes)
	k.mu.Lock()
	defer k.mu.Unlock()
	if err != nil {
		k.dropLocked(e)
		return nil, err
	}
	k.storeLocked(e, view, len(changes))
	return e.answer, nil
}

// storeLocked gives e a new answer, which includes the given number of its changes.
func (k *answerCache) storeLocked(e *cacheEntry, view catalog.View, applied int) {
	e.answer, e.changes = &cachedAnswer{view: view, cache: k, entry: e, encodings: map[string][]byte{}}, slices.Concat(e.changes[applied:])
	if view.Transient || !k.resizeLocked(e, cachedAnswerBytes+int64(len(e.topic))+view.Bytes+changeBytes(e.changes...)) {
		k.dropLocked(e)
	}
}

// resizeLocked sets the memory that is reserved for e, and reports whether it has succeeded. It evicts
// other entries at random. Unlike eviction by age, that keeps a share of hits when clients ask in turn
// for more answers than fit.
func (k *answerCache) resizeLocked(e *cacheEntry, bytes int64) bool {
	if k.entries[e.topic] != e || bytes > k.limit {
		return false
	}
	k.bytes, e.bytes = k.bytes-e.bytes+bytes, bytes
	for _, other := range k.entries {
		if k.bytes <= k.limit {
			break
		}
		if other != e {
			k.dropLocked(other)
		}
	}
	return true
}

func (k *answerCache) dropLocked(e *cacheEntry) {
	if k.entries[e.topic] == e {
		delete(k.entries, e.topic)
		k.bytes -= e.bytes
	}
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
	k.encodings[form] = nil // lets later callers encode concurrently
	// A replaced answer needs no reservation, because it lives only as long as its callers.
	if e := k.entry; err == nil && (e.answer != k || k.cache.resizeLocked(e, e.bytes+int64(len(form)+cap(b)))) {
		k.encodings[form] = b
	}
	return b, err
}
