package mvcc

import (
	"cmp"

	"holdfast.dev/holdfast/internal/store/storage"
)

// Reclaimable returns the logical size that a compaction at revision would free.
func (s *Space) Reclaimable(r storage.Reader, revision int64) (bytes int64, err error) {
	it, err := r.NewIter(storage.Span{})
	if err != nil {
		return 0, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()

	m, err := readMeta(it, s.id)
	if err != nil || revision <= m.compacted {
		return 0, err
	}
	garbage, err := loggedGarbage(it, s.id, min(revision, m.revision))
	return max(garbage-m.freed, 0), err
}

// RevisionThatFrees returns the lowest revision at which a compaction frees at least the given
// logical size. If no revision below limit does, it returns limit.
func (s *Space) RevisionThatFrees(r storage.Reader, bytes, limit int64) (revision int64, err error) {
	it, err := r.NewIter(storage.Span{})
	if err != nil {
		return 0, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()

	m, err := readMeta(it, s.id)
	if err != nil {
		return 0, err
	}

	// The revision log has a running sum of the garbage, so a binary search needs few seeks.
	low, high := max(m.compacted, 1)+1, min(limit, m.revision)
	for low < high {
		middle := low + (high-low)/2
		garbage, err := loggedGarbage(it, s.id, middle)
		if err != nil {
			return 0, err
		}
		if garbage-m.freed >= bytes {
			high = middle
		} else {
			low = middle + 1
		}
	}
	return high, nil
}
