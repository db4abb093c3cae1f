package mvcc

import (
	"cmp"
	"math"

	"holdfast.dev/holdfast/internal/store/storage"
)

// maxEventRows limits the number of log rows that one Events call reads after its first revision,
// so that the call returns promptly even if the keys in the span rarely change.
const maxEventRows = 20_000

// After skipping quietRows log rows for other keys, Events searches the versions of the span for
// the next change, provided that the span has at most quietKeys keys. This optimization matters
// after an outage, when thousands of clients resume watches on a few keys each. Without the search,
// each watch would scan the entire log since its last revision.
const (
	quietRows = 256
	quietKeys = 256
	seekRows  = 16 // cost of one seek, measured in log rows
)

// Events returns the events for the keys in span at revisions from <= rev <= to. It returns whole
// revisions and omits revisions that have no matching events. It stops after maxRevs revisions with
// events, after the revision at which keys and values reach maxBytes (unlimited if <= 0), or after
// maxEventRows rows.
//
// The result next is the first revision that was not read; call Events again while next <= to. If
// from is below the compact revision, Events returns ErrCompacted and sets next to the compact
// revision.
func (s *Space) Events(r storage.Reader, span storage.Span, from, to int64, maxRevs, maxBytes int) (events []RevisionEvents, next int64, err error) {
	published := s.Revision()
	log, err := r.NewIter(storage.Span{})
	if err != nil {
		return nil, 0, err
	}
	values, err := r.NewIter(storage.Span{})
	if err != nil {
		return nil, 0, cmp.Or(err, log.Close())
	}
	m, err := readMeta(values, s.id) // values has the newer state, so whatever it has not compacted is visible to both iterators
	if err == nil && from < m.compacted {
		next, err = m.compacted, ErrCompacted
	}
	if err == nil {
		c := catchUp{s: s, log: log, values: values, span: span, maxRevs: maxRevs, maxBytes: maxBytes}
		if maxRevs <= 0 {
			c.maxRevs = math.MaxInt
		}
		if maxBytes <= 0 {
			c.maxBytes = math.MaxInt
		}
		events, next, err = c.run(from, min(to, published, m.revision))
	}
	return events, next, cmp.Or(err, values.Close(), log.Close())
}

// catchUp holds the state of one Events call.
type catchUp struct {
	s           *Space
	log, values *storage.Iterator
	span        storage.Span
	maxRevs     int
	maxBytes    int

	events []RevisionEvents
	bytes  int
	arena  arena
	seek   []byte
}

func (c *catchUp) run(from, to int64) ([]RevisionEvents, int64, error) {
	if from > to {
		return nil, from, nil
	}
	c.seek = appendStampKey(c.seek[:0], c.s.id, tableLog, from, 0)
	last, rows, quiet, quietLimit := from-1, 0, 0, quietRows
	for ok := c.log.SeekGE(c.seek); ok && inTable(c.log.Key(), c.s.id, tableLog); {
		var row logRow
		if err := row.decode(c.log.Key(), c.log.Value()); err != nil {
			return nil, 0, err
		}
		if row.rev != last {
			if row.rev > to {
				break
			}
			if len(c.events) >= c.maxRevs || c.bytes >= c.maxBytes || rows >= maxEventRows {
				return c.events, row.rev, nil
			}
			if quiet >= quietLimit {
				next, cost, err := c.nextChange(row.rev)
				if err != nil || next > to {
					return c.events, to + 1, err
				}
				rows, quiet = rows+cost, 0
				switch {
				case next == 0:
					next, quietLimit = row.rev, math.MaxInt
				case next-row.rev < int64(max(quietRows, cost)): // scanning the log would have been cheaper
					quietLimit *= 2
				default:
					quietLimit = quietRows
				}
				ok = c.log.SeekGE(appendStampKey(c.seek[:0], c.s.id, tableLog, next, 0))
				continue
			}
			last = row.rev
		}
		rows, quiet = rows+1, quiet+1
		if c.span.Contains(row.key) {
			if err := c.add(&row); err != nil {
				return nil, 0, err
			}
			quiet = 0
		}
		ok = c.log.Next()
	}
	return c.events, to + 1, c.log.Err()
}

// nextChange returns the first revision at or after from that changes a key in the span, or
// math.MaxInt64 if there is none. Because from is above the compact revision, all such versions
// still exist. It returns 0 if the span has too many keys. The cost is measured in log rows.
func (c *catchUp) nextChange(from int64) (next int64, cost int, err error) {
	it := c.values
	walk := scanner{id: c.s.id, it: it}
	walk.start(c.span)
	defer it.SetBounds(storage.Span{})
	defer walk.stop()
	next = math.MaxInt64
	for ok, keys := it.First(), 0; ok; keys++ {
		if keys == quietKeys {
			return 0, cost, nil
		}
		cost++
		row := it.Key()
		if newest, _ := versionStamp(row); newest < from {
			ok = it.NextPrefix()
			continue
		}
		cost += 2 * seekRows
		key := userKey(nil, row)
		if !it.SeekLT(appendNewestKey(c.seek[:0], c.s.id, key, from-1)) { // versions sort newest first, so this finds the oldest version at or after from
			break
		}
		rev, _ := versionStamp(it.Key())
		next = min(next, rev)
		ok = it.SeekGE(appendPrefix(c.seek[:0], c.s.id, append(key, 0)))
	}
	return next, cost, it.Err()
}

func (c *catchUp) add(row *logRow) error {
	e := Event{Type: EventDelete, KV: KV{Key: c.arena.copy(row.key), ModRevision: row.rev}}
	if row.hasPrev {
		e.PrevRevision = row.prevRev
	}
	if !row.deleted {
		c.seek = appendVersionKey(c.seek[:0], c.s.id, row.key, row.rev, row.sub)
		var rec record
		if err := lookup(c.values, &rec, c.seek, true); err != nil {
			return err
		}
		if rec.mod != row.rev || rec.sub != row.sub || !rec.live {
			return corrupt(tableLog, "version missing")
		}
		rec.value = c.arena.copy(rec.value)
		e.Type, e.KV = EventPut, rec.kv(e.KV.Key)
	}
	if n := len(c.events); n == 0 || c.events[n-1].Revision != row.rev {
		c.events = append(c.events, RevisionEvents{Revision: row.rev})
	}
	last := &c.events[len(c.events)-1]
	last.Events = append(last.Events, e)
	c.bytes += len(e.KV.Key) + len(e.KV.Value)
	return nil
}

// KeyAt returns the version of key that was written at modRevision. It returns false if there is no
// such version, if that change was a deletion, or if the version had already been replaced at the
// compact revision. A replaced version is not readable at any revision, even if Sweep has not
// removed it yet.
func (s *Space) KeyAt(r storage.Reader, key []byte, modRevision int64) (KV, bool, error) {
	published := s.Revision()
	it, err := r.NewIter(storage.Span{})
	if err != nil {
		return KV{}, false, err
	}
	kv, ok, err := s.keyAt(it, key, modRevision, published)
	err = cmp.Or(err, it.Close())
	return kv, ok && err == nil, err
}

func (s *Space) keyAt(it *storage.Iterator, key []byte, modRevision, published int64) (KV, bool, error) {
	m, err := readMeta(it, s.id)
	if err != nil || modRevision > published {
		return KV{}, false, err
	}
	seek := appendNewestKey(nil, s.id, key, modRevision)
	var rec record
	if err := lookup(it, &rec, seek, true); err != nil || !rec.live || rec.mod != modRevision {
		return KV{}, false, err
	}
	rec.value = append([]byte{}, rec.value...)
	if modRevision < m.compacted {
		// An older version is readable only if it is the latest version at the compact revision.
		var newest record
		if err := lookup(it, &newest, appendNewestKey(seek[:0], s.id, key, m.compacted), false); err != nil {
			return KV{}, false, err
		}
		if newest.mod != rec.mod || newest.sub != rec.sub {
			return KV{}, false, nil
		}
	}
	return rec.kv(key), true, nil
}
