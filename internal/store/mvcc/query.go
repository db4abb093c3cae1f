package mvcc

import (
	"bytes"
	"cmp"
	"slices"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Read executes q against r, which is the Engine for the latest state or a Snapshot. The caller
// owns the returned keys and values, except that a single-key query returns the query's own key
// slice.
func (s *Space) Read(r storage.Reader, q Query) (Page, error) {
	if q.Span.SingleKey() && storage.IsLatest(r) {
		return s.readNewest(r, &q)
	}
	return s.readState(r, q)
}

// readNewest reads one key from the engine. It uses the published revisions instead of reading the
// meta row.
func (s *Space) readNewest(r storage.Reader, q *Query) (Page, error) {
	now := s.now.Load()
	for {
		rev, err := readRevision(q.Revision, now.revision, now.compacted)
		if err != nil {
			return Page{}, err
		}
		page, key := Page{Revision: now.revision}, q.Span.Start
		rec, ok := s.newest.get(key, q.returnsValues())
		if ok && rec.mod <= rev {
			page.take(q, key, &rec)
			return page, nil
		}
		it, err := r.NewIter(storage.Span{})
		if err != nil {
			return Page{}, err
		}
		// A sweep starts only after its compaction is published. If the iterator reflects a sweep,
		// this load therefore sees the compaction.
		if then := s.now.Load(); rev < then.compacted {
			now = then
			if err := it.Close(); err != nil {
				return Page{}, err
			}
			continue
		}
		if err = s.readKey(it, key, rev, &rec, q.returnsValues()); err == nil {
			if rec.valueLen <= newestValue { // a larger value is not cached, so the next read would miss anyway
				s.newest.offer(key, &rec, rev)
			}
			page.single(q, key, &rec)
		}
		if cerr := it.Close(); err == nil {
			err = cerr
		}
		return page, err
	}
}

// readRevision returns the revision at which a query is executed.
func readRevision(want, current, compacted int64) (int64, error) {
	switch {
	case want <= 0:
		return current, nil
	case want > current:
		return 0, ErrFutureRevision
	case want < compacted:
		return 0, ErrCompacted
	}
	return want, nil
}

// readKey finds the version of key that is visible at rev. The value aliases the iterator's memory.
func (s *Space) readKey(it *storage.Iterator, key []byte, rev int64, rec *record, withValue bool) error {
	it.Scratch = appendNewestKey(it.Scratch[:0], s.id, key, rev)
	if err := lookup(it, rec, it.Scratch, withValue); err != nil {
		return err
	}
	return it.Spend(1, len(rec.value))
}

// single fills in the page for a single-key query, copying the value.
func (p *Page) single(q *Query, key []byte, rec *record) {
	copied := *rec
	copied.own(q.returnsValues())
	p.take(q, key, &copied)
}

// take is like single, but retains the record's value instead of copying it.
func (p *Page) take(q *Query, key []byte, rec *record) {
	if !rec.live {
		return
	}
	if !q.NoCount && !q.Measure {
		p.Count = 1
	}
	if q.CountOnly || !q.accepts(rec) {
		return
	}
	if q.Measure {
		p.Size.Add(q.resultBytes(key, rec))
		return
	}
	kv := rec.kv(key)
	if q.KeysOnly {
		q.strip(&kv)
	}
	p.KVs = []KV{kv}
}

// strip clears the fields that a keys-only response omits. Unless the query sorts by value, etcd
// serves a keys-only query from its index, which does not store leases.
func (q *Query) strip(kv *KV) {
	kv.Value = nil
	if q.Target != SortByValue {
		kv.Lease = 0
	}
}

// accepts reports whether a version passes the query's revision filters.
func (q *Query) accepts(r *record) bool {
	return (q.MinModRevision == 0 || r.mod >= q.MinModRevision) &&
		(q.MaxModRevision == 0 || r.mod <= q.MaxModRevision) &&
		(q.MinCreateRevision == 0 || r.create >= q.MinCreateRevision) &&
		(q.MaxCreateRevision == 0 || r.create <= q.MaxCreateRevision)
}

func (q *Query) returnsValues() bool { return !q.KeysOnly && !q.CountOnly && !q.Measure }

// collectsValues reports whether a range query needs the values, to return them or to sort by them.
func (q *Query) collectsValues() bool { return !q.KeysOnly || q.Target == SortByValue }

func (q *Query) filtered() bool {
	return q.MinModRevision != 0 || q.MaxModRevision != 0 || q.MinCreateRevision != 0 || q.MaxCreateRevision != 0
}

// sorts reports whether the order of the results differs from the order of the keys.
func (q *Query) sorts() bool { return q.Target != SortByKey || q.Order == SortDescend }

// sortsExtraKey reports whether the query has a sort target but no sort order. In that case, as in
// etcd, the limit applies to the scan in key order, and one key beyond it is included in the sort.
func (q *Query) sortsExtraKey() bool { return q.sorts() && q.Order == SortNone && !q.filtered() }

// readState executes q against the state of r.
func (s *Space) readState(r storage.Reader, q Query) (Page, error) {
	published := s.now.Load().revision // must be loaded before the iterator is created, so that its state includes this revision
	it, err := r.NewIter(storage.Span{})
	if err != nil {
		return Page{}, err
	}
	p := s.readers.Get().(*pageReader)
	page, err := p.read(s, it, &q, published)
	if err != nil {
		page.Release()
	}
	p.release()
	s.readers.Put(p)
	if cerr := it.Close(); err == nil {
		err = cerr
	}
	return page, err
}

// pageReader executes range queries. Its buffers are reused between queries.
type pageReader struct {
	index indexReader
	scan  scanner
	merge merger
}

func (p *pageReader) release() {
	p.index.it, p.scan.it, p.scan.rec = nil, nil, record{}
}

func (p *pageReader) read(s *Space, it *storage.Iterator, q *Query, published int64) (Page, error) {
	id := s.id
	m, err := readMeta(it, id)
	if err != nil {
		return Page{}, err
	}
	current := min(published, m.revision)
	if current < m.compacted { // the state includes a compaction that is not published yet
		current = m.revision
	}
	rev, err := readRevision(q.Revision, current, m.compacted)
	if err != nil {
		return Page{}, err
	}
	p.index.id, p.index.it, p.index.root = id, it, m.root
	p.scan.id, p.scan.it, p.scan.rev = id, it, rev
	page := Page{Revision: current}
	if q.Span.Empty() {
		return page, nil
	}
	count := func() (int64, error) {
		if n, ok := s.remaining.find(q.Span, rev); ok {
			return n, nil
		}
		it.SetBounds(storage.Span{})
		return p.index.countAt(q.Span, &m, rev)
	}
	if q.CountOnly {
		if !q.NoCount {
			page.Count, err = count()
		}
		return page, err
	}
	// The size of a list's next page is known, so a large page need not be begun to find out.
	if q.Revision > 0 && q.Limit > turns.Small/turns.Row {
		if n, ok := s.remaining.find(q.Span, rev); ok && n > turns.Small/turns.Row {
			if err := it.Spend(int(min(n, q.Limit)), 0); err != nil {
				return Page{}, err
			}
		}
	}
	p.merge = merger{scan: &p.scan}
	p.scan.start(q.Span)
	if err = collect(&page, &p.merge, q, count); err == nil {
		s.remaining.record(q, rev, &page)
	}
	return page, err
}

// collect fills in the page for a range query. It calls count only if it stopped before reading
// every key.
func collect(page *Page, m *merger, q *Query, count func() (int64, error)) error {
	if q.Measure {
		return measure(page, m, q)
	}
	c := collector{q: q, compare: comparison(q.Target, q.Order)}
	if q.Borrow {
		page.memory = c.reuse()
		defer c.retain(page.memory)
	}

	// If the sort decides which versions are returned, only their large values are read, afterward.
	scansAll := q.sorts() && !q.sortsExtraKey()
	selects := scansAll && q.Limit > 0
	valuesLater := selects && q.Target != SortByValue

	seen, walked := int64(0), true
	for m.next() {
		seen++
		if !q.accepts(&m.rec) {
			continue
		}
		if !scansAll && c.full() {
			walked = false
			m.scan.stop()
			break
		}
		if q.collectsValues() && !valuesLater {
			if err := m.loadValue(); err != nil {
				return err
			}
		}
		c.add(m.key, &m.rec)
		if selects {
			c.trim()
		}
	}
	if err := m.err; err != nil {
		return err
	}

	c.applyLimit()
	if q.collectsValues() && valuesLater {
		if err := c.loadValues(m.scan); err != nil {
			return err
		}
	}
	c.finish(page)
	if !walked && !q.sortsExtraKey() {
		page.More = true
	}

	if q.NoCount {
		return nil
	}
	page.Count = seen
	if !walked {
		var err error
		page.Count, err = count()
		return err
	}
	return nil
}

// collector accumulates the results of a query.
type collector struct {
	q         *Query
	compare   func(a, b *KV) int
	kvs       []KV
	bytes     int64
	trimmedAt int64 // value of bytes at the last trim
	filled    int   // the most elements that kvs has had
	truncated bool  // the limit truncated the results
	arena     arena
}

// full reports whether a scan in result order can stop, because the limit has been reached and
// another key follows.
func (c *collector) full() bool {
	if c.q.sortsExtraKey() {
		return c.q.Limit > 0 && int64(len(c.kvs)) > c.q.Limit
	}
	return (c.q.Limit > 0 && int64(len(c.kvs)) >= c.q.Limit) || (c.q.MaxBytes > 0 && c.bytes >= c.q.MaxBytes)
}

// maxInitialCapacity caps the initial capacity of the result slice, because a client can request
// any limit.
const maxInitialCapacity = 1024

// add appends a version. Its value stays nil if it has not been read.
func (c *collector) add(key []byte, rec *record) {
	if cap(c.kvs) == 0 && c.q.Limit > 0 {
		c.kvs = make([]KV, 0, min(c.q.Limit, maxInitialCapacity-1)+1)
	}
	kv := KV{
		Key: c.arena.copy(key), CreateRevision: rec.create, ModRevision: rec.mod, Version: rec.version, Lease: rec.lease,
	}
	if c.q.collectsValues() && rec.hasValue {
		kv.Value = c.arena.copy(rec.value)
	}
	c.bytes += int64(len(key) + len(kv.Value))
	c.kvs = append(c.kvs, kv)
	c.filled = max(c.filled, len(c.kvs))
}

// A sorted query collects twice its limit, and also trimSlack more versions or trimBytes, before it
// sorts them and drops the excess.
const (
	trimSlack = 512
	trimBytes = 1 << 20
)

// trim drops versions that can no longer be in the result, so that a small limit over many keys
// uses little memory.
func (c *collector) trim() {
	slack := trimSlack
	if c.bytes-c.trimmedAt >= trimBytes {
		slack = 0
	}
	if int64(len(c.kvs)-slack)/2 >= c.q.Limit {
		c.applyLimit()
		c.trimmedAt = c.bytes
	}
}

// sort sorts the results. It is stable, so versions with equal sort targets stay in key order.
func (c *collector) sort() {
	slices.SortStableFunc(c.kvs, func(a, b KV) int { return c.compare(&a, &b) })
}

// applyLimit brings the results into their order, and drops those beyond the limit.
func (c *collector) applyLimit() {
	if c.q.sorts() {
		c.sort()
	}
	if c.q.Limit > 0 && int64(len(c.kvs)) > c.q.Limit {
		clear(c.kvs[c.q.Limit:])
		c.kvs, c.truncated = c.kvs[:c.q.Limit], true
	}
}

// loadValues reads the values that the scan has skipped. It ends the scan.
func (c *collector) loadValues(scan *scanner) error {
	it := scan.it
	it.SetBounds(storage.Span{})

	var rec record
	for i := range c.kvs {
		kv := &c.kvs[i]
		if kv.Value == nil {
			it.Scratch = appendNewestKey(it.Scratch[:0], scan.id, kv.Key, scan.rev)
			if err := lookup(it, &rec, it.Scratch, true); err != nil {
				return err
			}
			if !rec.live || rec.mod != kv.ModRevision {
				return corrupt(tableVersions, "a seek missed a version")
			}
			kv.Value = c.arena.copy(rec.value)
			c.bytes += int64(len(kv.Value))
		}
		if err := it.Spend(0, len(kv.Value)); err != nil {
			return err
		}
	}
	return nil
}

// finish moves the results to the page.
func (c *collector) finish(page *Page) {
	total := int64(0)
	for i := range c.kvs {
		if c.q.KeysOnly {
			c.q.strip(&c.kvs[i])
		}
		total += int64(len(c.kvs[i].Key) + len(c.kvs[i].Value))
		if c.q.MaxBytes > 0 && total >= c.q.MaxBytes && i+1 < len(c.kvs) {
			c.kvs, c.truncated = c.kvs[:i+1], true
			break
		}
	}
	page.KVs, page.More = c.kvs, c.truncated
}

func comparison(target SortTarget, order SortOrder) func(a, b *KV) int {
	var f func(a, b *KV) int
	switch target {
	case SortByVersion:
		f = func(a, b *KV) int { return cmp.Compare(a.Version, b.Version) }
	case SortByCreate:
		f = func(a, b *KV) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) }
	case SortByMod:
		f = func(a, b *KV) int { return cmp.Compare(a.ModRevision, b.ModRevision) }
	case SortByValue:
		f = func(a, b *KV) int { return bytes.Compare(a.Value, b.Value) }
	default:
		f = func(a, b *KV) int { return bytes.Compare(a.Key, b.Key) }
	}
	if order == SortDescend {
		return func(a, b *KV) int { return f(b, a) }
	}
	return f
}

// arena copies byte slices into shared chunks, which reduces allocations for responses with many
// keys.
type arena struct {
	free []byte
	next int
}

const (
	minChunk = 1 << 10
	maxChunk = 64 << 10
)

// copy returns a copy of b with its capacity clipped, so that appending cannot overwrite its
// neighbor. A nil slice becomes an empty slice.
func (a *arena) copy(b []byte) []byte {
	if len(b) == 0 {
		return []byte{}
	}
	if len(b) > len(a.free) {
		if len(b) > maxChunk/4 {
			return slices.Clip(bytes.Clone(b))
		}
		a.next = min(max(2*a.next, minChunk), maxChunk)
		for a.next < len(b) {
			a.next *= 2
		}
		a.free = make([]byte, a.next)
	}
	out := a.free[:len(b):len(b)]
	copy(out, b)
	a.free = a.free[len(b):]
	return out
}
