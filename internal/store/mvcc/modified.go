package mvcc

import "holdfast.dev/holdfast/internal/store/storage"

// LastModified returns the latest revision at which a key in span changed, or 0 if there is none.
// Deletions count only above the compact revision, because older tombstones may have been swept on
// some members but not on others. It reads every key in span that exists or was deleted since the
// compaction.
func (s *Space) LastModified(r storage.Reader, span storage.Span) (int64, error) {
	if span.Empty() {
		return 0, nil
	}
	published := s.now.Load().revision // must be loaded before the iterator is created, as in readState
	it, err := r.NewIter(storage.Span{})
	if err != nil {
		return 0, err
	}
	newest, err := s.lastModified(it, span, published)
	if cerr := it.Close(); err == nil {
		err = cerr
	}
	return newest, err
}

func (s *Space) lastModified(it *storage.Iterator, span storage.Span, published int64) (int64, error) {
	m, err := readMeta(it, s.id)
	if err != nil {
		return 0, err
	}
	current := min(published, m.revision)
	if current < m.compacted { // the state includes a compaction that is not published yet
		current = m.revision
	}
	var rec record
	if span.SingleKey() {
		it.Scratch = appendNewestKey(it.Scratch[:0], s.id, span.Start, current)
		if err := lookup(it, &rec, it.Scratch, false); err != nil {
			return 0, err
		}
		return rec.modified(m.compacted), nil
	}
	var sc scanner
	sc.id, sc.it = s.id, it
	sc.start(span)
	newest := int64(0)
	for ok := it.First(); ok; {
		if err := it.Spend(1, 0); err != nil {
			return 0, err
		}
		row := it.Key()
		if mod, _ := versionStamp(row); mod > current {
			ok = it.Next() // an older version of this key, or the latest version of the next key
			continue
		}
		if err := readVersion(&rec, it, false); err != nil {
			return 0, err
		}
		newest = max(newest, rec.modified(m.compacted))
		ok = it.NextPrefix()
	}
	return newest, it.Err()
}

// modified returns the revision at which the version was written, or 0 for a deletion that
// compaction has made unreadable.
func (r *record) modified(compacted int64) int64 {
	if !r.live && r.mod <= compacted {
		return 0
	}
	return r.mod
}
