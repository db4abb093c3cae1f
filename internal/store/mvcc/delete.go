package mvcc

import (
	"holdfast.dev/holdfast/internal/store/storage"
)

// A batch is crowded once it has this many overlay entries or bytes of rows. The limits affect only
// the use of memory, so members need not agree on them.
const (
	crowdedEntries = 4096
	crowdedBytes   = 4 << 20
)

// crowded reports whether the batch avoids new overlay entries; see packedDeletions.
func (w *Writer) crowded() bool {
	return len(w.overlay.entries) >= w.s.crowdedEntries || w.b.Bytes() >= crowdedBytes
}

// DeleteSpan deletes every key in span, in key order. It returns the number of keys and, if
// wantPrev is set, the deleted versions.
func (w *Writer) DeleteSpan(span storage.Span, wantPrev bool) (prev []KV, deleted int64, err error) {
	w.deletes++
	if span.Empty() {
		return nil, 0, nil
	}
	if span.SingleKey() {
		cur, err := w.latest(span.Start, wantPrev)
		if err != nil || !cur.live {
			return nil, 0, err
		}
		if wantPrev {
			prev = []KV{cur.kv(span.Start)}
		}
		w.deleteKey(span.Start, &cur, nil)
		return prev, 1, nil
	}
	m, err := w.merged(span, w.current()) // does not see the deletions of the loop, which lie behind it
	if err != nil {
		return nil, 0, err
	}
	var copies arena
	for ; m.next(); deleted++ {
		key, copyTo := m.key, &copies
		if wantPrev {
			if err := m.loadValue(); err != nil {
				return nil, 0, err
			}
			key, copyTo = copies.copy(key), nil
			prev = append(prev, m.rec.kv(key))
			prev[deleted].Value = copies.copy(m.rec.value)
		}
		w.deleteKey(key, &m.rec, copyTo)
	}
	return prev, deleted, m.err
}

// deleteKey deletes key, whose latest version is cur. If the caller reuses the memory of key, it
// passes an arena for a copy.
func (w *Writer) deleteKey(key []byte, cur *record, copies *arena) {
	rec := record{mod: w.m.revision + 1, sub: w.sub}
	w.m.written += versionBytes(key, 0)
	w.m.garbage += versionBytes(key, 0) + versionBytes(key, cur.valueLen)
	n, hash := w.overlay.find(key)
	if n < 0 && w.crowded() {
		var header [maxHeaderLen]byte
		w.m.ordinal++
		w.packed.add(&deletion{logRow: w.logRowOf(key, &rec, cur, header[:0]), ordinal: w.m.ordinal, lease: cur.lease})
		w.countChange()
		return
	}
	if n < 0 {
		if copies != nil {
			key = copies.copy(key)
		}
		base := *cur
		base.own(false)
		n = w.overlay.insert(key, hash, base)
	}
	t := &w.overlay.entries[n]
	w.writeVersion(t.key, &rec, cur)
	w.overlay.push(t, rec)
}
