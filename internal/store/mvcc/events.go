package mvcc

import (
	"bytes"
	"cmp"
	"container/heap"
	"math"

	"holdfast.dev/holdfast/internal/store/storage"
)

// Events reads the log, which lists the changes of all keys. After it has skipped quietRows rows of
// other keys, it searches the versions of the span for its changes instead. A search gives up after
// as many keys as rows were skipped, and that number then doubles. The cost of a call is therefore
// within a constant factor of the cheaper of the two ways, and clients that resume their watches do
// not pay for what other keys have done.
const (
	quietRows = 32
	seekRows  = 16 // cost of one seek, measured in log rows
)

// Events returns the events for the keys in span at revisions from <= rev <= to. It returns whole
// revisions and omits revisions that have no matching events. It stops after maxRevs revisions with
// events, or after the revision at which keys and values reach maxBytes (unlimited if <= 0).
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
		c := catchUp{s: s, log: log, values: values, span: span, compacted: m.compacted, maxRevs: maxRevs, maxBytes: maxBytes}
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
	compacted   int64
	maxRevs     int
	maxBytes    int

	events []RevisionEvents
	bytes  int
	arena  arena
	seek   []byte

	searched bool       // changed is complete
	changed  changeHeap // the keys of the span that have further changes
}

// keyChange is the next change of a key.
type keyChange struct {
	key []byte
	rev int64
}

// changeHeap orders changes by revision.
type changeHeap []keyChange

func (h changeHeap) Len() int           { return len(h) }
func (h changeHeap) Less(i, j int) bool { return h[i].rev < h[j].rev }
func (h changeHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *changeHeap) Push(x any)        { *h = append(*h, x.(keyChange)) }

func (h *changeHeap) Pop() any {
	*h = (*h)[:len(*h)-1]
	return nil
}

func (c *catchUp) run(from, to int64) ([]RevisionEvents, int64, error) {
	if from > to {
		return nil, from, nil
	}
	c.seek = appendStampKey(c.seek[:0], c.s.id, tableLog, from, 0)
	last, quiet, skipped, searchAt := from-1, 0, 0, quietRows
	for ok := c.log.SeekGE(c.seek); ok && inTable(c.log.Key(), c.s.id, tableLog); {
		var row logRow
		if err := cmp.Or(row.decode(c.log.Key(), c.log.Value()), c.log.Spend(1, 0)); err != nil {
			return nil, 0, err
		}
		if row.rev != last {
			if row.rev > to {
				break
			}
			if len(c.events) >= c.maxRevs || c.bytes >= c.maxBytes {
				return c.events, row.rev, nil
			}
			last = row.rev
		}
		// Only the log still has the deletions of the compact revision.
		if quiet >= quietRows && !c.searched && skipped >= searchAt && row.rev > c.compacted {
			if err := c.search(row.rev, skipped); err != nil {
				return nil, 0, err
			}
			searchAt = 2 * skipped
		}
		if quiet >= quietRows && c.searched {
			next, err := c.nextChange(row.rev)
			if err != nil || next > to {
				return c.events, to + 1, err
			}
			if quiet = 0; next > row.rev {
				ok = c.log.SeekGE(appendStampKey(c.seek[:0], c.s.id, tableLog, next, 0))
				continue
			}
		}
		if c.span.Contains(row.key) {
			if err := c.add(&row); err != nil {
				return nil, 0, err
			}
			quiet = 0
		} else {
			quiet, skipped = quiet+1, skipped+1
		}
		ok = c.log.Next()
	}
	return c.events, to + 1, c.log.Err()
}

// search finds the keys of the span that have changed at or after from, unless that would cost more
// than the given number of log rows. Because from is above the compact revision, all such versions
// still exist.
func (c *catchUp) search(from int64, rows int) error {
	it := c.values
	walk := scanner{id: c.s.id, it: it}
	walk.start(c.span)
	defer it.SetBounds(storage.Span{})
	defer walk.stop()
	c.changed = c.changed[:0]
	for ok := it.First(); ok; ok = it.NextPrefix() {
		if err := it.Spend(1, 0); err != nil {
			return err
		}
		if newest, _ := versionStamp(it.Key()); newest >= from {
			c.changed = append(c.changed, keyChange{key: userKey(nil, it.Key())}) // nextChange finds the revision
			rows -= seekRows
		}
		if rows--; rows < 0 {
			return nil
		}
	}
	c.searched = true
	return it.Err()
}

// nextChange returns the first revision at or after from that changes a key in the span, or
// math.MaxInt64 if there is none. It requires a complete search.
func (c *catchUp) nextChange(from int64) (int64, error) {
	for it := c.values; len(c.changed) > 0; {
		first := &c.changed[0]
		if first.rev >= from {
			return first.rev, nil
		}
		// Versions sort newest first, so this finds the oldest version at or after from.
		c.seek = appendNewestKey(c.seek[:0], c.s.id, first.key, from-1)
		found := it.SeekLT(c.seek) && bytes.HasPrefix(it.Key(), c.seek[:Split(c.seek)])
		if err := cmp.Or(it.Err(), it.Spend(1, 0)); err != nil {
			return 0, err
		}
		if found {
			first.rev, _ = versionStamp(it.Key())
			heap.Fix(&c.changed, 0)
		} else {
			heap.Pop(&c.changed)
		}
	}
	return math.MaxInt64, nil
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
	return c.values.Spend(0, len(e.KV.Value))
}
