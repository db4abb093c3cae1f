package mvcc

import (
	"slices"

	"holdfast.dev/holdfast/internal/store/storage"
)

// maxHints bounds the memory of a Prefetch.
const maxHints = 1 << 14

// Workers calls job for disjoint ranges of [0, n), possibly in parallel, and waits for these calls.
// It may omit any range, which changes no result.
type Workers func(n int, job func(from, to int))

// hint is a lookup that a later request is expected to need.
type hint struct {
	key   []byte
	rec   record
	found bool // the lookup has run without an error
}

// Expect announces that a request will probably need the metadata of key.
func (w *Writer) Expect(key []byte) {
	if _, cached := w.s.newest.get(key, false); !cached && len(w.expected) < maxHints {
		w.expected = append(w.expected, hint{key: key})
	}
}

// Prefetch looks up the keys that were passed to Expect, and discards the results of its previous
// call. The results cannot become stale: they describe the state before the batch, and the batch's own
// changes take precedence.
func (w *Writer) Prefetch(workers Workers) {
	w.prefetched.reset()
	if len(w.expected) == 0 {
		return
	}
	workers(len(w.expected), func(from, to int) { w.lookUp(w.expected[from:to]) })
	for _, h := range w.expected {
		if !h.found {
			continue
		}
		if n, hash := w.prefetched.find(h.key); n < 0 {
			w.prefetched.insert(h.key, hash, h.rec)
		}
	}
	clear(w.expected)
	w.expected = w.expected[:0]
}

// lookUp fills in hints. It ignores errors, because a request that needs the key repeats the lookup.
func (w *Writer) lookUp(hints []hint) {
	it, err := w.r.NewIter(storage.Span{})
	if err != nil {
		return
	}
	defer it.Close()
	// Sorted seeks share blocks. The order is descending, because Pebble would otherwise try to reach
	// each key by stepping forward, which loads blocks that no key needs.
	slices.SortFunc(hints, func(a, b hint) int { return compareKeys(b.key, a.key) })
	for i := range hints {
		h := &hints[i]
		if w.s.readKey(it, h.key, w.base.revision, &h.rec, false) != nil {
			return
		}
		h.rec.own(false)
		h.found = true
	}
}
