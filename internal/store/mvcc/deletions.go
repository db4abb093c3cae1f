package mvcc

import (
	"bytes"
	"cmp"

	"holdfast.dev/holdfast/internal/store/storage"
)

// A Deletion is a key that does not exist, and whose last version can still be read.
type Deletion struct {
	Revision int64 // of the deletion
	Last     KV    // the key as of the revision before
}

// DeletionLimits bound one call of Deletions. All of them must be positive.
type DeletionLimits struct {
	Examined int // keys, including those that exist
	Found    int // deletions
	Bytes    int // of the deletions' keys and values; the last deletion may exceed it
}

// Deletions returns the deleted keys in span in ascending order. If it stops at a limit, it also
// returns the last key that it has examined. It reads only the latest row of a key that exists, so its
// cost depends neither on other spans nor on how often the keys have changed.
func (s *Space) Deletions(r storage.Reader, span storage.Span, limits DeletionLimits) (found []Deletion, stoppedAt []byte, err error) {
	if span.Empty() {
		return nil, nil, nil
	}
	published := s.Revision() // must be loaded before the iterator is created, as in readState
	it, err := r.NewIter(storage.Span{})
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()

	m, err := readMeta(it, s.id)
	if err != nil {
		return nil, nil, err
	}
	current := min(published, m.revision)
	if current < m.compacted { // the state includes a compaction that is not published yet
		current = m.revision
	}

	sc := scanner{id: s.id, it: it}
	sc.start(span)
	var key []byte
	var examined, size int
	for ok := it.First(); ok; {
		if examined >= limits.Examined || len(found) >= limits.Found || size >= limits.Bytes {
			return found, key, nil
		}
		if err := it.Spend(1, 0); err != nil {
			return nil, nil, err
		}
		if mod, _ := versionStamp(it.Key()); mod > current {
			ok = it.Next() // an older version of this key, or the latest version of the next key
			continue
		}

		var latest record
		if err := readVersion(&latest, it, false); err != nil {
			return nil, nil, err
		}
		key = userKey(key[:0], it.Key())
		examined++
		if latest.live || latest.mod <= m.compacted {
			ok = it.NextPrefix()
			continue
		}

		// A key that one transaction has created and deleted may have no earlier version.
		versions := bytes.Clone(it.Key()[:Split(it.Key())])
		ok = it.SeekGE(appendNewestKey(nil, s.id, key, latest.mod-1))
		if !ok || !bytes.HasPrefix(it.Key(), versions) {
			continue
		}
		var last record
		if err := readVersion(&last, it, true); err != nil {
			return nil, nil, err
		}
		if last.live {
			last.own(true)
			found = append(found, Deletion{Revision: latest.mod, Last: last.kv(bytes.Clone(key))})
			size += len(key) + len(last.value)
		}
		if err := it.Spend(1, len(last.value)); err != nil {
			return nil, nil, err
		}
		ok = it.NextPrefix()
	}
	return found, nil, it.Err()
}
