package mvcc

import (
	"encoding/binary"

	"holdfast.dev/holdfast/internal/store/storage"
)

// scanner iterates in key order over the version of each key that is visible at rev. It sets the
// bounds of its iterator. The key and rec fields are valid until the next call to next, and
// rec.value aliases the iterator's memory. Large values are not read; see record.loadValue.
type scanner struct {
	id        SpaceID
	it        *storage.Iterator
	rev       int64
	countOnly bool // do not decode keys; the caller only counts them

	key []byte
	rec record
	err error

	started bool
	lower   []byte
	upper   []byte
	seek    []byte
}

// start begins a scan of span.
func (sc *scanner) start(span storage.Span) {
	sc.lower = appendPrefix(sc.lower[:0], sc.id, span.Start) // sorts before every version of the key
	if span.End != nil {
		sc.upper = appendPrefix(sc.upper[:0], sc.id, span.End)
	} else {
		sc.upper = append(sc.upper[:0], byte(sc.id), tableVersions+1)
	}
	sc.it.SetBounds(storage.Span{Start: sc.lower, End: sc.upper})
	sc.it.BeginWalk()
	sc.started, sc.err = false, nil
}

// stepsBeforeSeek is the number of newer versions of a key that the scanner skips individually
// before seeking to the visible version.
const stepsBeforeSeek = 2

// next moves to the next key that has a version at rev.
func (sc *scanner) next() bool {
	if sc.err != nil {
		return false
	}
	var ok bool
	if sc.started {
		ok = sc.it.NextPrefix()
	} else {
		sc.started = true
		ok = sc.it.First()
	}
	for steps := 0; ok; {
		if sc.err = sc.it.Spend(1, 0); sc.err != nil {
			return false
		}
		row := sc.it.Key()
		prefix := Split(row)
		if mod, _ := suffixStamp(row[prefix:]); mod > sc.rev {
			// If the next row belongs to the next key, the row holds the latest version of that
			// key.
			if steps < stepsBeforeSeek {
				steps++
				ok = sc.it.Next()
			} else {
				steps = 0
				sc.seek = append(sc.seek[:0], row[:prefix]...)
				sc.seek = binary.BigEndian.AppendUint64(sc.seek, ^uint64(sc.rev))
				sc.seek = append(sc.seek, 0, 0, 0, 0)
				ok = sc.it.SeekGE(sc.seek)
			}
			continue
		}
		if sc.err = sc.rec.read(row[prefix:], sc.it, false); sc.err != nil {
			return false
		}
		if sc.rec.live {
			if !sc.countOnly {
				sc.key = userKey(sc.key[:0], row)
			}
			return true
		}
		steps = 0
		ok = sc.it.NextPrefix()
	}
	sc.err = sc.it.Err()
	sc.stop()
	return false
}

// stop reports to the engine how far the scan got. It is called automatically when next reaches the
// end of the span.
func (sc *scanner) stop() { sc.it.Walked(sc.lower, sc.upper) }

// lookup finds the version of a key that is visible at a revision, using one seek. The iterator
// must be able to move over the whole space. If there is no such version, rec.live is false.
// rec.value aliases the iterator's memory, and may be missing unless withValue is set.
func lookup(it *storage.Iterator, rec *record, seek []byte, withValue bool) error {
	*rec = record{}
	if !it.SeekPrefixGE(seek) {
		return it.Err()
	}
	return readVersion(rec, it, withValue)
}
