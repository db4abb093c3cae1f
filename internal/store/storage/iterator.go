package storage

import (
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"holdfast.dev/holdfast/internal/base/turns"
)

// Reader reads from a state of the engine. It is implemented by Engine, which reads the latest
// state on each call, and by Snapshot.
type Reader interface {
	// Get appends the value of key to buf[:0] and returns it. If the key does not exist, ok is
	// false.
	Get(key, buf []byte) (value []byte, ok bool, err error)
	// NewIter returns an unpositioned iterator over a consistent view of s. The iterator must be
	// closed.
	NewIter(s Span) (*Iterator, error)
}

// Metered returns a reader whose iterators report to w what their users Spend. w may be nil.
func Metered(r Reader, w *turns.Work) Reader {
	if w == nil {
		return r
	}
	return &metered{r, w}
}

type metered struct {
	Reader
	work *turns.Work
}

// NewIter implements Reader.
func (m *metered) NewIter(s Span) (*Iterator, error) {
	it, err := m.Reader.NewIter(s)
	if err == nil {
		it.work = m.work
	}
	return it, err
}

// IsLatest reports whether r reads the latest state on each call.
func IsLatest(r Reader) bool {
	if m, ok := r.(*metered); ok {
		r = m.Reader
	}
	_, ok := r.(*Engine)
	return ok
}

// Iterator iterates over the keys of a Span in order. It is not safe for concurrent use. The
// results of Key and Value are valid until the next move. Each move reports whether the iterator is
// positioned at a key; if it is not, check Err.
type Iterator struct {
	it      any // see iteratorOf
	e       *Engine
	gen     uint64
	pooled  bool // may be returned to the engine's pool
	bounded bool
	err     error
	work    *turns.Work // nil unless the reader is metered

	valueBytes uint64 // bytes returned by Value since BeginWalk

	// Scratch is a buffer in which callers can build seek keys, starting from Scratch[:0]. It is
	// retained when the iterator is reused.
	Scratch []byte
}

// iteratorOptions returns the options for an iterator over s. Filters are enabled for the last
// level too, because lookups of nonexistent prefixes are common: one happens whenever a key is
// created.
func iteratorOptions(s Span) *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: s.Start, UpperBound: s.End, UseL6Filters: true}
}

// NewIter returns an iterator over s in the latest state.
func (e *Engine) NewIter(s Span) (*Iterator, error) {
	gen := e.generation.Load() // must be loaded before the iterator is created; a stale value only prevents reuse
	if it := e.pool.take(gen); it != nil {
		it.err = nil
		it.SetBounds(s)
		return it, nil
	}
	pit, err := dbOf(e).NewIter(iteratorOptions(s))
	if err != nil {
		return nil, fmt.Errorf("storage: iterator: %w", e.check(err))
	}
	return &Iterator{it: pit, e: e, gen: gen, pooled: true, bounded: s.Start != nil || s.End != nil}, nil
}

// SetBounds changes the iterator's span within the same state and leaves the iterator unpositioned.
func (it *Iterator) SetBounds(s Span) {
	if s.Start == nil && s.End == nil && !it.bounded {
		return
	}
	it.bounded = s.Start != nil || s.End != nil
	iteratorOf(it).SetBounds(s.Start, s.End)
}

// First moves to the first key.
func (it *Iterator) First() bool { return iteratorOf(it).First() }

// SeekGE moves to the first key at or after key.
func (it *Iterator) SeekGE(key []byte) bool { return iteratorOf(it).SeekGE(key) }

// SeekPrefixGE moves to the first key at or after key that has the same prefix. Filters make it
// cheap if there is no such key. Until the next absolute move, Next stays within that prefix.
func (it *Iterator) SeekPrefixGE(key []byte) bool { return iteratorOf(it).SeekPrefixGE(key) }

// SeekLT moves to the last key before key.
func (it *Iterator) SeekLT(key []byte) bool { return iteratorOf(it).SeekLT(key) }

// Next moves to the next key.
func (it *Iterator) Next() bool { return iteratorOf(it).Next() }

// NextPrefix moves to the first key with a greater prefix, regardless of how many keys share the
// current prefix. It also fails if another reader's read fails during the call, because it cannot
// tell that from a failure that Pebble has hidden; see readFailed.
func (it *Iterator) NextPrefix() bool {
	before := it.e.failedRead.Load()
	ok := iteratorOf(it).NextPrefix()
	if failure := it.e.failedRead.Load(); ok && failure != before {
		it.err = *failure
		return false
	}
	return ok
}

// Valid reports whether the iterator is positioned at a key.
func (it *Iterator) Valid() bool { return iteratorOf(it).Valid() }

// Key returns the current key.
func (it *Iterator) Key() []byte { return iteratorOf(it).Key() }

// Value returns the current value. If the value cannot be read, it returns nil and Err returns the
// cause.
func (it *Iterator) Value() []byte {
	v, err := iteratorOf(it).ValueAndErr()
	if err != nil {
		it.err = err
		return nil
	}
	it.valueBytes += uint64(len(v))
	return v
}

// Spend counts rows and bytes of values as the cost of a metered read. A loop whose length grows with
// the data must call it, and must return its error.
func (it *Iterator) Spend(rows, bytes int) error { return it.work.Spend(rows*turns.Row + bytes) }

// Err returns the first error encountered.
func (it *Iterator) Err() error {
	if it.err != nil {
		return it.e.check(it.err)
	}
	return it.e.check(iteratorOf(it).Error())
}

// Close releases the iterator and returns any error that it encountered.
func (it *Iterator) Close() error {
	it.work = nil
	if it.pooled && it.err == nil && iteratorOf(it).Error() == nil && it.e.pool.put(it) {
		return nil
	}
	err := it.err
	if cerr := iteratorOf(it).Close(); err == nil {
		err = cerr
	}
	return it.e.check(err)
}

// maxPooled bounds the iterators that are kept for reuse.
const maxPooled = 32

// iteratorPool caches iterators over the latest state, because opening an iterator costs more than
// most reads.
type iteratorPool struct {
	mu   sync.Mutex
	free []*Iterator
}

// take returns an iterator of generation gen, or nil.
func (p *iteratorPool) take(gen uint64) *Iterator {
	p.mu.Lock()
	n := len(p.free)
	if n == 0 {
		p.mu.Unlock()
		return nil
	}
	it := p.free[n-1]
	if it.gen == gen {
		p.free[n-1] = nil
		p.free = p.free[:n-1]
		p.mu.Unlock()
		return it
	}
	p.mu.Unlock()
	p.drain()
	return nil
}

// put keeps the iterator for reuse if it still reflects the latest state and the pool is not full.
func (p *iteratorPool) put(it *Iterator) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.free) >= maxPooled || it.gen != it.e.generation.Load() {
		return false
	}
	p.free = append(p.free, it)
	return true
}

// drain closes the iterators from earlier generations.
func (p *iteratorPool) drain() {
	p.mu.Lock()
	var stale [maxPooled]*Iterator
	n, kept := 0, p.free[:0]
	for _, it := range p.free {
		if it.gen == it.e.generation.Load() {
			kept = append(kept, it)
		} else {
			stale[n] = it
			n++
		}
	}
	clear(p.free[len(kept):])
	p.free = kept
	p.mu.Unlock()
	for _, it := range stale[:n] {
		if err := iteratorOf(it).Close(); err != nil {
			it.e.log.Warn("failed to close an idle iterator", "error", it.e.check(err))
		}
	}
}

// Snapshot is a point-in-time view of the engine. It keeps overwritten data on disk until it is
// closed.
type Snapshot struct {
	s any // see snapshotOf
	e *Engine
}

// NewSnapshot returns a snapshot of the current state. The snapshot must be closed.
func (e *Engine) NewSnapshot() *Snapshot { return &Snapshot{s: dbOf(e).NewSnapshot(), e: e} }

// Get appends the value of key to buf[:0] and returns it. If the key does not exist, ok is false.
func (s *Snapshot) Get(key, buf []byte) (value []byte, ok bool, err error) {
	value, ok, err = get(snapshotOf(s), key, buf)
	return value, ok, s.e.check(err)
}

// NewIter returns an iterator over span in the snapshot's state.
func (s *Snapshot) NewIter(span Span) (*Iterator, error) {
	pit, err := snapshotOf(s).NewIter(iteratorOptions(span))
	if err != nil {
		return nil, fmt.Errorf("storage: iterator: %w", s.e.check(err))
	}
	return &Iterator{it: pit, e: s.e, bounded: true}, nil
}

// Close releases the snapshot.
func (s *Snapshot) Close() error {
	if err := snapshotOf(s).Close(); err != nil {
		return fmt.Errorf("storage: close snapshot: %w", err)
	}
	return nil
}
