package state

import (
	"math"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The results of log commands are limited in size, because every member builds each result and a
// small request can read the same keys many times. The limits are part of a command's semantics and
// must be the same on all members.
const (
	MaxTxnRead   = 128 << 20 // bytes of keys and values in the result of one Txn, or of one Delete with PrevKV
	MaxEntryRead = 256 << 20 // bytes of keys and values in the results of all requests in one log entry
)

// resultOverhead is the size counted for each version in a result, in addition to its key and
// value.
const resultOverhead = 64

func kvBytes(kv *mvcc.KV) int64 { return resultOverhead + int64(len(kv.Key)+len(kv.Value)) }

func pageBytes(kvs []mvcc.KV) int64 {
	sum := int64(0)
	for i := range kvs {
		sum += kvBytes(&kvs[i])
	}
	return sum
}

// sizeBytes is like pageBytes for a page that was only measured.
func sizeBytes(s mvcc.Size) int64 { return s.Keys*resultOverhead + s.Bytes }

// levelSortedLimits is the first feature level at which a sorted range with a limit counts only what
// it can return. At lower levels, all of its span must fit the limit on results.
const levelSortedLimits uint32 = 13

// readLimits holds MaxTxnRead and MaxEntryRead. Tests set lower values.
type readLimits struct {
	txn, entry int64
}

// resultBudget returns the maximum size of the entry's next result, and the fault to return if the
// result is larger.
func (a *application) resultBudget() (int64, *fault.Error) {
	limits := a.m.limits
	if left := limits.entry - a.read; left < limits.txn {
		return max(left, 0), ErrEntryReadTooMuch // the request might fit in an entry of its own
	}
	return limits.txn, ErrReadTooMuch
}

// checkConsulTxn checks that the result fits the remaining limit. catalog.Apply limits the size of
// each batch's result.
func (a *application) checkConsulTxn(r *ConsulTxn) *fault.Error {
	if left, _ := a.resultBudget(); left >= catalog.MaxResultBytes {
		return nil
	}
	for i := range r.Ops {
		if !r.Ops[i].Verb.Writes() {
			return ErrEntryReadTooMuch
		}
	}
	return nil
}

// checkPath validates the operations of t along path and checks that their results fit the
// remaining limit. The results are not measured if the limit is large enough for every operation to
// return the whole space.
func (a *application) checkPath(c *pathCheck, w *mvcc.Writer, t *Txn, path []bool) (*fault.Error, error) {
	if a.cluster.level >= levelReads {
		left, full := a.resultBudget()
		n, written, _ := countResultOps(t, path)
		c.measure = n > 0 && w.Bytes()+written > left/n
		c.reads = readBudget{left: left, errExceeded: full, sortsWholeSpan: a.cluster.level < levelSortedLimits}
	}
	f, _, err := c.check(t, path)
	return f, err
}

// checkDelete checks that the keys that a delete returns fit the remaining limit.
func (a *application) checkDelete(w *mvcc.Writer, d *Delete) (*fault.Error, error) {
	if !d.PrevKV || a.cluster.level < levelReads {
		return nil, nil
	}
	left, full := a.resultBudget()
	if w.Bytes() <= left {
		return nil, nil
	}
	r := readBudget{left: left, errExceeded: full}
	_, f, err := r.size(w, mvcc.Query{Span: d.Span})
	return f, err
}

// countResultOps returns the number of operations along path that return keys, an upper bound on
// the bytes that the path puts, and the number of path elements that t consumed.
func countResultOps(t *Txn, path []bool) (n, written int64, used int) {
	ops, used := t.branch(path[0]), 1
	for i := range ops {
		switch op := &ops[i]; {
		case op.Range != nil:
			n++
		case op.Put != nil:
			written += op.Put.cost()
			if op.Put.PrevKV {
				n++
			}
		case op.Delete != nil && op.Delete.PrevKV:
			n++
		case op.Txn != nil:
			inner, puts, took := countResultOps(op.Txn, path[used:])
			n, written, used = n+inner, written+puts, used+took
		}
	}
	return n, written, used
}

// pathCheck validates the operations that will run against the state before the transaction, so
// that nothing can fail after the first write.
type pathCheck struct {
	v       view
	measure bool // whether to measure the results of the operations
	reads   readBudget

	cleared []storage.Span // preceding deletes whose spans may contain a key that is put later
	written []*Put         // preceding puts, if measure is set
	changed int64          // number of keys put or deleted so far, if measure is set
}

// check validates the operations of t along path and returns the number of path elements that t
// consumed.
func (c *pathCheck) check(t *Txn, path []bool) (*fault.Error, int, error) {
	ops, used := t.branch(path[0]), 1
	for i := range ops {
		var f *fault.Error
		var err error
		switch op := &ops[i]; {
		case op.Range != nil:
			if f = checkRevision(c.v, op.Range.Revision); f == nil && c.measure {
				f, err = c.find(op.Range)
			}
		case op.Put != nil:
			f, err = c.put(t.Space, op.Put)
		case op.Delete != nil:
			f, err = c.remove(op.Delete)
		case op.Txn != nil:
			var n int
			f, n, err = c.check(op.Txn, path[used:])
			used += n
		}
		if f != nil || err != nil {
			return f, 0, err
		}
	}
	return nil, used, nil
}

// put checks a put. Validation guarantees that no other put on the path has the same key. However,
// an unbounded delete may precede the put, in which case there is no value or lease to keep.
func (c *pathCheck) put(space mvcc.SpaceID, p *Put) (*fault.Error, error) {
	if f, err := checkPutNow(c.v, space, p); f != nil || err != nil {
		return f, err
	}
	if p.IgnoreValue || p.IgnoreLease {
		for i := range c.cleared {
			if c.cleared[i].Contains(p.Key) {
				return ErrKeyNotFound, nil
			}
		}
	}
	if !c.measure {
		return nil, nil
	}
	c.written = append(c.written, p)
	c.changed++
	if !p.PrevKV {
		return nil, nil
	}
	kv, _, err := c.v.Get(p.Key, true)
	if err != nil {
		return nil, err
	}
	return c.reads.take(kvBytes(&kv)), nil
}

func (c *pathCheck) remove(d *Delete) (*fault.Error, error) {
	if d.Span.End == nil {
		c.cleared = append(c.cleared, d.Span)
	}
	if !c.measure {
		return nil, nil
	}
	count, err := c.v.Read(mvcc.Query{Span: d.Span, CountOnly: true})
	if err != nil {
		return nil, err
	}
	c.changed += count.Count
	if !d.PrevKV {
		return nil, nil
	}
	bytes, f, err := c.reads.size(c.v, mvcc.Query{Span: d.Span})
	if f != nil || err != nil {
		return f, err
	}
	return c.reads.take(bytes + c.writtenBytes(d.Span)), nil
}

// find measures the result of a range. Before the first change, find reads and caches the actual
// result. After n changes, the result can contain only newly written keys and the versions returned
// by a read whose limit is increased by n.
func (c *pathCheck) find(q *mvcc.Query) (*fault.Error, error) {
	before := *q
	if c.changed > 0 {
		before.MaxBytes = 0
		if before.Limit > 0 {
			more := c.changed + 1 // a sort without an order reads one extra key
			before.Limit = min(before.Limit, math.MaxInt64-more) + more
		}
	}

	// The operation will read the range again, so its values are needed now only to sort by them.
	if c.changed > 0 && !q.CountOnly && q.Target != mvcc.SortByValue {
		if f, err := c.reads.checkWholeSpan(c.v, before); f != nil || err != nil {
			return f, err
		}
		bytes, f, err := c.reads.size(c.v, before)
		if f != nil || err != nil {
			return f, err
		}
		return c.reads.take(bytes + c.writtenBytes(q.Span)), nil
	}

	page, f, err := c.reads.page(c.v, before)
	if f != nil || err != nil {
		return f, err
	}
	if c.changed == 0 {
		c.reads.keep(q, &page)
	}
	return c.reads.take(pageBytes(page.KVs) + c.writtenBytes(q.Span)), nil
}

// writtenBytes returns an upper bound on the bytes that the preceding puts add to a result for
// span.
func (c *pathCheck) writtenBytes(span storage.Span) int64 {
	sum := int64(0)
	for _, p := range c.written {
		if span.Contains(p.Key) {
			sum += p.cost()
		}
	}
	return sum
}

// readBudget tracks the remaining size budget for results.
type readBudget struct {
	left        int64
	errExceeded *fault.Error // returned if the budget is exceeded
	pages       map[*mvcc.Query]*mvcc.Page

	sortsWholeSpan bool // see levelSortedLimits
}

func (r *readBudget) take(n int64) *fault.Error {
	if n > r.left {
		return r.errExceeded
	}
	r.left -= n
	return nil
}

func (r *readBudget) keep(q *mvcc.Query, page *mvcc.Page) {
	if r.pages == nil {
		r.pages = map[*mvcc.Query]*mvcc.Page{}
	}
	r.pages[q] = page
}

// size returns the size of the result of q, or a fault if the result exceeds the budget.
func (r *readBudget) size(v view, q mvcc.Query) (int64, *fault.Error, error) {
	q.Measure, q.MaxBytes = true, r.left+1
	page, err := v.Read(q)
	if err != nil {
		return 0, nil, err
	}
	bytes := sizeBytes(page.Size)
	if bytes > r.left {
		return 0, r.errExceeded, nil
	}
	return bytes, nil, nil
}

// sortsRange reports whether q sorts the versions of a range.
func sortsRange(q *mvcc.Query) bool {
	return !q.CountOnly && (q.Target != mvcc.SortByKey || q.Order == mvcc.SortDescend) && !q.Span.SingleKey()
}

// checkWholeSpan applies the rule of the feature levels below levelSortedLimits.
func (r *readBudget) checkWholeSpan(v view, q mvcc.Query) (*fault.Error, error) {
	if !r.sortsWholeSpan || !sortsRange(&q) {
		return nil, nil
	}
	_, f, err := r.size(v, mvcc.Query{Span: q.Span, Revision: q.Revision, KeysOnly: q.KeysOnly && q.Target != mvcc.SortByValue})
	return f, err
}

// sortedPage is like page for a sorted range. A sort cannot stop when the budget is used up, so the
// versions that it keeps are measured first, unless it keeps only one.
func (r *readBudget) sortedPage(v view, q mvcc.Query) (mvcc.Page, *fault.Error, error) {
	f, err := r.checkWholeSpan(v, q)
	if !r.sortsWholeSpan && q.Limit != 1 {
		kept := q
		kept.KeysOnly = q.KeysOnly && q.Target != mvcc.SortByValue
		_, f, err = r.size(v, kept)
	}
	if f != nil || err != nil {
		return mvcc.Page{}, f, err
	}

	page, err := v.Read(q)
	return page, nil, err
}

// page returns the result of q, or a fault if the result exceeds the budget. Memory use stays in
// proportion to the budget.
func (r *readBudget) page(v view, q mvcc.Query) (mvcc.Page, *fault.Error, error) {
	if sortsRange(&q) {
		return r.sortedPage(v, q)
	}
	if most := r.left + 1; q.MaxBytes <= 0 || q.MaxBytes > most {
		q.MaxBytes = most
	}
	if most := r.left/resultOverhead + 1; q.Limit <= 0 || q.Limit > most {
		q.Limit = most
	}
	page, err := v.Read(q)
	if err == nil && pageBytes(page.KVs) > r.left {
		return mvcc.Page{}, r.errExceeded, nil
	}
	return page, nil, err
}
