package mvcc

import (
	"holdfast.dev/holdfast/internal/store/storage"
)

// PutOptions modifies the behavior of Put.
type PutOptions struct {
	Lease       int64 // 0 for no lease
	PrevKV      bool  // return the replaced version
	IgnoreValue bool  // keep the current value; the key must exist
	IgnoreLease bool  // keep the current lease; the key must exist
}

// Writer accumulates the changes that one batch of requests makes to one space. Each request sees
// the changes of earlier requests. Keys and values passed to a Writer must not be modified
// afterward, because its events and results refer to them. After any error other than this
// package's sentinel errors (such as ErrKeyNotFound and ErrLeaseNotFound), the batch must be
// discarded. A Writer is not safe for concurrent use.
type Writer struct {
	s    *Space
	r    storage.Reader
	b    *storage.Batch
	base meta // as stored in the engine
	m    meta // including the batch's pending changes

	sub      uint32 // number of changes made by the current request
	dirty    bool   // the meta row has to be written
	finished bool
	large    bool // see UseLargeRows

	puts, deletes, changes uint64 // counts for this batch, for Metrics

	overlay overlay
	packed  packedDeletions
	leases  map[int64]leaseState
	history []revisionEnd // one element for each of the batch's revisions, which Advance may leave gaps between
	events  []Event       // without those of packed deletions
	lastLen int           // number of events in the previous batch, used as a capacity hint

	expected   []hint  // for the next Prefetch
	prefetched overlay // the results of the last Prefetch

	point *storage.Iterator // unbounded iterator for point lookups
	walk  *storage.Iterator // iterator for range scans
	scan  scanner
	index indexReader
	seek  []byte
}

// revisionEnd marks the end of one revision in the batch.
type revisionEnd struct {
	revision int64
	events   int   // end offset of the revision's events
	garbage  int64 // meta.garbage after the revision
}

// NewWriter returns a writer that starts from the engine's latest state and writes into b. A space
// has only one writer at a time. Successive writers share memory, so call NewWriter again only
// after calling Publish or discarding the batch.
func (s *Space) NewWriter(r storage.Reader, b *storage.Batch) *Writer {
	w := &s.writer
	w.close()
	w.s, w.r, w.b, w.base, w.m = s, r, b, s.meta, s.meta
	w.sub, w.dirty, w.finished, w.large = 0, false, false, false
	w.puts, w.deletes, w.changes = 0, 0, 0
	w.overlay.reset()
	w.prefetched.reset()
	w.expected = w.expected[:0]
	w.packed = packedDeletions{}
	clear(w.leases)
	w.history = w.history[:0]
	w.events = nil
	return w
}

// UseLargeRows makes the rest of the batch store large values in the layout that separates them from
// their metadata. Every member must call it at the same position in the log. The engine should
// separate values; see storage.Engine.SeparateValues.
func (w *Writer) UseLargeRows() { w.large = true }

// close closes the iterators.
func (w *Writer) close() error {
	var err error
	for _, it := range []**storage.Iterator{&w.point, &w.walk} {
		if *it != nil {
			if cerr := (*it).Close(); err == nil {
				err = cerr
			}
			*it = nil
		}
	}
	return err
}

// Revision returns the revision of the last completed request.
func (w *Writer) Revision() int64 { return w.m.revision }

// CompactRevision returns the compact revision, including the batch's pending changes.
func (w *Writer) CompactRevision() int64 { return w.m.compacted }

// Bytes returns the logical size, including the batch's pending changes.
func (w *Writer) Bytes() int64 { return w.m.bytes() }

// Begin starts a request.
func (w *Writer) Begin() { w.sub = 0 }

// End ends a request and returns its revision. The revision is incremented only if something
// changed since Begin.
func (w *Writer) End() (revision int64) {
	if w.sub > 0 {
		w.sub = 0
		w.m.revision++
		w.history = append(w.history, revisionEnd{w.m.revision, len(w.events) + w.packed.n, w.m.garbage})
	}
	return w.m.revision
}

// current returns the revision that is visible to reads in the current request.
func (w *Writer) current() int64 {
	if w.sub > 0 {
		return w.m.revision + 1
	}
	return w.m.revision
}

func (w *Writer) pointIter() (*storage.Iterator, error) {
	if w.point == nil {
		it, err := w.r.NewIter(storage.Span{})
		if err != nil {
			return nil, err
		}
		w.point = it
	}
	return w.point, nil
}

func (w *Writer) walkIter() (*storage.Iterator, error) {
	if w.walk == nil {
		it, err := w.r.NewIter(storage.Span{})
		if err != nil {
			return nil, err
		}
		w.walk = it
	}
	return w.walk, nil
}

// touch returns the index of key's overlay entry, loading the key from the engine on first use. If
// withValue is set, the entry includes the value of the latest version.
func (w *Writer) touch(key []byte, withValue bool) (int32, error) {
	n, hash := w.overlay.find(key)
	if n >= 0 {
		if t := &w.overlay.entries[n]; !withValue || t.head != 0 || t.base.hasValue || !t.base.live {
			return n, nil
		}
	}
	rec, err := w.stored(key, withValue)
	if err != nil {
		return 0, err
	}
	if n >= 0 {
		w.overlay.entries[n].base = rec
		return n, nil
	}
	n = w.overlay.insert(key, hash, rec)
	w.packed.sort()
	if tombstone, ok := w.packed.adopt(key); ok {
		w.overlay.push(&w.overlay.entries[n], tombstone)
	}
	return n, nil
}

// latest returns the latest version of key, including the batch's pending changes. It keeps the
// version in the overlay for later requests, unless the batch is crowded.
func (w *Writer) latest(key []byte, withValue bool) (record, error) {
	if w.crowded() {
		if n, _ := w.overlay.find(key); n < 0 {
			if w.packed.sort(); w.packed.hides(key, w.current()) {
				return record{}, nil
			}
			return w.stored(key, withValue)
		}
	}
	n, err := w.touch(key, withValue)
	if err != nil {
		return record{}, err
	}
	return *w.overlay.current(&w.overlay.entries[n]), nil
}

// stored returns the newest version of key before the batch.
func (w *Writer) stored(key []byte, withValue bool) (record, error) {
	if !withValue && len(w.prefetched.entries) > 0 {
		if n, _ := w.prefetched.find(key); n >= 0 {
			return w.prefetched.entries[n].base, nil
		}
	}
	rec, ok := w.s.newest.get(key, withValue)
	if ok {
		return rec, nil
	}
	it, err := w.pointIter()
	if err != nil {
		return rec, err
	}
	if err := w.s.readKey(it, key, w.base.revision, &rec, withValue); err != nil {
		return rec, err
	}
	rec.own(withValue)
	return rec, nil
}

// Get returns the latest version of key, including the batch's pending changes. The value is
// included only if withValue is set. Get is the cheapest way to read. The returned KV.Key aliases
// key.
func (w *Writer) Get(key []byte, withValue bool) (kv KV, ok bool, err error) {
	rec, err := w.latest(key, withValue)
	if err != nil || !rec.live {
		return KV{}, false, err
	}
	kv = rec.kv(key)
	if !withValue {
		kv.Value = nil
	}
	return kv, true, nil
}

// Read executes q, including the batch's pending changes. If the current request has made changes,
// Page.Revision is that request's own revision.
func (w *Writer) Read(q Query) (Page, error) {
	rev, err := readRevision(q.Revision, w.current(), w.m.compacted)
	if err != nil {
		return Page{}, err
	}
	page := Page{Revision: w.current()}
	if q.Span.Empty() {
		return page, nil
	}
	if q.Span.SingleKey() {
		err := w.readKey(&q, rev, &page)
		return page, err
	}
	count := func() (int64, error) { return w.countAt(q.Span, rev) }
	if q.CountOnly {
		if !q.NoCount {
			page.Count, err = count()
		}
		return page, err
	}
	m, err := w.merged(q.Span, rev)
	if err != nil {
		return page, err
	}
	err = collect(&page, &m, &q, count)
	return page, err
}

// readKey executes a single-key query.
func (w *Writer) readKey(q *Query, rev int64, page *Page) error {
	key := q.Span.Start
	if rev == w.current() {
		rec, err := w.latest(key, q.returnsValues())
		if err != nil {
			return err
		}
		page.single(q, key, &rec)
		return nil
	}
	if n, _ := w.overlay.find(key); n >= 0 {
		if rec, found := w.overlay.visible(&w.overlay.entries[n], rev); found {
			page.single(q, key, rec)
			return nil
		}
	}
	if w.packed.sort(); w.packed.hides(key, rev) {
		return nil
	}
	it, err := w.pointIter()
	if err != nil {
		return err
	}
	var rec record
	if err := w.s.readKey(it, key, rev, &rec, q.returnsValues()); err != nil {
		return err
	}
	page.single(q, key, &rec)
	return nil
}

// merged returns a merger over span at rev. It is valid until the next call.
func (w *Writer) merged(span storage.Span, rev int64) (merger, error) {
	it, err := w.walkIter()
	if err != nil {
		return merger{}, err
	}
	w.scan.id, w.scan.it, w.scan.rev = w.s.id, it, rev
	w.scan.start(span)
	m := merger{scan: &w.scan}
	if len(w.history) > 0 || w.sub > 0 {
		w.packed.sort()
		m.w, m.touched = w, w.overlay.ordered(span.Start, span.End)
	}
	return m, nil
}

// countAt counts the keys in span at rev.
func (w *Writer) countAt(span storage.Span, rev int64) (int64, error) {
	it, err := w.walkIter()
	if err != nil {
		return 0, err
	}
	it.SetBounds(storage.Span{})
	w.index.id, w.index.it, w.index.root = w.s.id, it, w.base.root
	count, err := w.index.countAt(span, &w.base, min(rev, w.base.revision))
	if err != nil || rev <= w.base.revision {
		return count, err
	}
	w.packed.sort()
	for _, d := range w.packed.within(span) {
		if !d.adopted && d.rev <= rev {
			count--
		}
	}
	for c := w.overlay.ordered(span.Start, span.End); ; c.Next() {
		i, ok := c.Value()
		if !ok {
			return count, nil
		}
		t := &w.overlay.entries[i]
		if rec, found := w.overlay.visible(t, rev); found && rec.live != t.base.live {
			if rec.live {
				count++
			} else {
				count--
			}
		}
	}
}

// Put writes a key. It returns the replaced version if o.PrevKV is set and the key existed. If it
// returns ErrKeyNotFound or ErrLeaseNotFound, nothing was changed.
func (w *Writer) Put(key, value []byte, o PutOptions) (prev *KV, err error) {
	n, err := w.touch(key, o.PrevKV || o.IgnoreValue)
	if err != nil {
		return nil, err
	}
	cur := *w.overlay.current(&w.overlay.entries[n])
	if (o.IgnoreValue || o.IgnoreLease) && !cur.live {
		return nil, ErrKeyNotFound
	}
	rec := record{
		mod: w.m.revision + 1, sub: w.sub, version: 1, lease: o.Lease, live: true, hasValue: true, value: value,
	}
	rec.create = rec.mod
	if o.IgnoreValue {
		rec.value = cur.value
	}
	if o.IgnoreLease {
		rec.lease = cur.lease
	}
	if rec.lease != 0 && rec.lease != cur.lease {
		if _, ok, err := w.Lease(rec.lease); err != nil {
			return nil, err
		} else if !ok {
			return nil, ErrLeaseNotFound
		}
	}
	if rec.value == nil {
		rec.value = []byte{} // nil means that the value was not read
	}
	rec.valueLen = len(rec.value)
	if cur.live {
		rec.create, rec.version = cur.create, cur.version+1
		w.m.garbage += versionBytes(key, cur.valueLen)
		if o.PrevKV {
			kv := cur.kv(key)
			prev = &kv
		}
	}
	w.m.written += versionBytes(key, rec.valueLen)
	w.writeVersion(key, &rec, &cur)
	w.overlay.push(&w.overlay.entries[n], rec)
	w.puts++
	return prev, nil
}

// writeVersion adds the rows and the event for a change in which rec replaces cur.
func (w *Writer) writeVersion(key []byte, rec, cur *record) {
	id := w.s.id
	rec.large = w.large && rec.valueLen > maxSmallValue
	putVersion(w.b, id, key, rec)
	var header [maxHeaderLen]byte
	row := w.logRowOf(key, rec, cur, header[:0])
	k, v := w.b.Reserve(2+stampLen, row.valueLen())
	appendStampKey(k[:0], id, tableLog, rec.mod, rec.sub)
	row.appendValue(v[:0])

	if rec.live != cur.live {
		w.m.ordinal++
		keyEvent := keyEventRow{created: rec.live, ordinal: w.m.ordinal, key: key}
		k, v := w.b.Reserve(2+stampLen, keyEvent.valueLen())
		appendStampKey(k[:0], id, tableKeyEvents, rec.mod, rec.sub)
		keyEvent.appendValue(v[:0])
	}

	if w.events == nil {
		w.events = make([]Event, 0, max(w.lastLen, 4))
	}
	w.events = append(w.events, eventOf(key, rec, cur))
	w.countChange()
}

// logRowOf returns the log row of a change in which rec replaces cur. It appends the header of a
// large version to header.
func (w *Writer) logRowOf(key []byte, rec, cur *record, header []byte) logRow {
	row := logRow{
		rev: rec.mod, sub: rec.sub, deleted: !rec.live, hasPrev: cur.live, prevRev: cur.mod, prevSub: cur.sub,
		garbage: w.m.garbage, key: key,
	}
	if cur.large {
		row.prevHeader = appendHeader(header, cur)
	}
	return row
}

func (w *Writer) countChange() {
	w.sub++
	w.changes++
	w.dirty = true
}

func eventOf(key []byte, rec, prev *record) Event {
	e := Event{KV: KV{Key: key, ModRevision: rec.mod}, Type: EventDelete}
	if rec.live {
		e.Type, e.KV = EventPut, rec.kv(key)
	}
	if prev.live {
		e.PrevRevision = prev.mod
	}
	return e
}
