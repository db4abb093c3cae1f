package mvcc

import (
	"cmp"
	"slices"

	"holdfast.dev/holdfast/internal/store/storage"
)

// Size describes a set of versions by the lengths of their keys and values.
type Size struct {
	Keys    int64
	Bytes   int64
	Largest int64 // bytes of the largest version
}

// Add counts a version whose key and value have the given total length.
func (s *Size) Add(bytes int64) {
	s.Keys++
	s.Bytes += bytes
	s.Largest = max(s.Largest, bytes)
}

// resultBytes returns the length of the key and the value that q returns for a version.
func (q *Query) resultBytes(key []byte, rec *record) int64 {
	if q.KeysOnly {
		return int64(len(key))
	}
	return int64(len(key) + rec.valueLen)
}

// candidate is a version that may be in the result of a sorted query. Lower ranks come first.
type candidate struct{ rank, bytes int64 }

// measure fills in the page for a range query with Measure set.
func measure(page *Page, m *merger, q *Query) error {
	selects := q.sorts() && q.Limit > 0 // the order decides which versions are returned

	var best []candidate
	for position := int64(0); m.next(); position++ {
		if !q.accepts(&m.rec) {
			continue
		}
		bytes := q.resultBytes(m.key, &m.rec)

		if !selects {
			page.Size.Add(bytes)
			if page.Size.Keys == q.Limit || q.MaxBytes > 0 && page.Size.Bytes >= q.MaxBytes {
				m.scan.stop()
				break
			}
			continue
		}

		best = append(best, candidate{q.rank(position, &m.rec, bytes), bytes})
		if q.sortsExtraKey() && int64(len(best)) > q.Limit {
			m.scan.stop()
			break
		}
		if int64(len(best)-trimSlack)/2 >= q.Limit {
			best = lowest(best, q.Limit)
		}
	}

	for _, c := range lowest(best, q.Limit) {
		page.Size.Add(c.bytes)
	}
	return m.err
}

// rank orders versions as comparison does. position grows with the key.
func (q *Query) rank(position int64, rec *record, bytes int64) int64 {
	rank := position
	switch q.Target {
	case SortByVersion:
		rank = rec.version
	case SortByCreate:
		rank = rec.create
	case SortByMod:
		rank = rec.mod
	case SortByValue:
		return -bytes // The values are not read, so assume that the largest are returned.
	}
	if q.Order == SortDescend {
		return -rank
	}
	return rank
}

// lowest returns the first n candidates. Candidates of equal rank stay in key order.
func lowest(list []candidate, n int64) []candidate {
	if len(list) == 0 || int64(len(list)) <= n {
		return list
	}
	slices.SortStableFunc(list, func(a, b candidate) int { return cmp.Compare(a.rank, b.rank) })
	return list[:n]
}

// EachSize calls visit with each current key in span and the length of its value, until visit
// returns false. It reads no large value. The key is valid only during the call.
func (s *Space) EachSize(r storage.Reader, span storage.Span, visit func(key []byte, valueLen int) bool) error {
	if span.Empty() {
		return nil
	}
	revision := s.Revision() // must be loaded before the iterator is created, as in readState
	it, err := r.NewIter(storage.Span{})
	if err != nil {
		return err
	}

	scan := scanner{id: s.id, it: it, rev: revision}
	scan.start(span)
	for scan.next() {
		if !visit(scan.key, scan.rec.valueLen) {
			scan.stop()
			break
		}
	}
	return cmp.Or(scan.err, it.Close())
}
