package state

import (
	"errors"
	"math"
	"slices"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// MostKeys returns an upper bound on the number of versions in the result of t, in any state. The
// result is at least math.MaxInt32 if there is no bound.
func (t *Txn) MostKeys() int64 { return max(mostKeys(t.Success), mostKeys(t.Failure)) }

func mostKeys(ops []Op) int64 {
	const unbounded = math.MaxInt32

	sum := int64(0)
	for i := range ops {
		q := ops[i].resultQuery()
		switch {
		case ops[i].Txn != nil:
			sum += ops[i].Txn.MostKeys()
		case q.CountOnly:
		case q.Span.SingleKey():
			sum++
		case q.Limit > 0:
			sum += min(q.Limit, unbounded)
		default:
			sum += unbounded
		}
	}
	return sum
}

// resultQuery returns a query for the versions that op returns. CountOnly is set if there are none.
func (op *Op) resultQuery() mvcc.Query {
	switch {
	case op.Range != nil:
		return *op.Range
	case op.Put != nil && op.Put.PrevKV:
		return mvcc.Query{Span: storage.KeySpan(op.Put.Key)}
	case op.Delete != nil && op.Delete.PrevKV:
		return mvcc.Query{Span: op.Delete.Span}
	}
	return mvcc.Query{CountOnly: true}
}

// MeasureTxn returns the size that the result of t can have if t runs in the current state,
// whichever way its comparisons turn out. It reads no large value. The caller must check
// permissions with Authorize. The reads count toward work, which may be nil.
func (m *Machine) MeasureTxn(t *Txn, work *turns.Work) (int64, error) {
	space := m.Space(t.Space)
	if space == nil {
		return 0, ErrUnknownSpace
	}
	e := estimate{space: space, reader: storage.Metered(m.engine, work), work: work}
	bytes, err := e.txn(t)
	return min(bytes, MaxTxnRead), err
}

// estimate measures the operations of a transaction in order.
type estimate struct {
	space  *mvcc.Space
	reader storage.Reader
	work   *turns.Work

	// These operations may have run before the current operation.
	puts    []*Put
	deletes []*Delete

	deleted map[*Delete]int64 // the number of keys that each deletion removes, once it is needed
}

func (e *estimate) txn(t *Txn) (int64, error) {
	puts, deletes := len(e.puts), len(e.deletes)
	success, err := e.branch(t.Success)
	if err != nil {
		return 0, err
	}

	// The other branch does not see the writes of this branch, but later operations may see either.
	successPuts, successDeletes := slices.Clone(e.puts[puts:]), slices.Clone(e.deletes[deletes:])
	e.puts, e.deletes = e.puts[:puts], e.deletes[:deletes]
	failure, err := e.branch(t.Failure)
	e.puts = append(e.puts, successPuts...)
	e.deletes = append(e.deletes, successDeletes...)

	return max(success, failure), err
}

func (e *estimate) branch(ops []Op) (int64, error) {
	sum := int64(0)
	for i := range ops {
		op := &ops[i]

		var bytes int64
		var err error
		if op.Txn != nil {
			bytes, err = e.txn(op.Txn)
		} else {
			bytes, err = e.result(op.resultQuery())
		}
		if err != nil {
			return 0, err
		}
		sum += bytes

		if op.Put != nil {
			e.puts = append(e.puts, op.Put)
		}
		if op.Delete != nil {
			e.deletes = append(e.deletes, op.Delete)
		}
	}
	return sum, nil
}

// result returns the size that the result of q can have after the preceding writes.
func (e *estimate) result(q mvcc.Query) (int64, error) {
	if q.CountOnly {
		return 0, nil
	}
	if err := e.work.Spend(len(e.puts) + len(e.deletes)); err != nil {
		return 0, err
	}
	if q.Revision > e.space.Revision() {
		q.Revision = 0 // This member may reach the revision before the transaction runs.
	}

	limit := q.Limit
	if q.Span.SingleKey() {
		limit = 1
	} else if limit > 0 {
		// Each key that the transaction changes can make room for one more key behind the limit.
		changed, err := e.changedKeys(q.Span)
		if err != nil {
			return 0, err
		}
		q.Limit = min(limit, math.MaxInt64-changed) + changed
	}

	q.Measure = true
	page, err := e.space.Read(e.reader, q)
	if errors.Is(err, mvcc.ErrCompacted) {
		return 0, nil // The transaction fails if it takes this branch, but it may take the other.
	}
	if err != nil {
		return 0, err
	}

	size := page.Size
	for _, p := range e.puts {
		switch {
		case !q.Span.Contains(p.Key):
		case q.KeysOnly:
			size.Add(int64(len(p.Key)))
		default:
			size.Add(int64(len(p.Key) + len(p.Value)))
		}
	}
	if 0 < limit && limit < size.Keys {
		size.Keys = limit
		size.Bytes = min(size.Bytes, limit*size.Largest)
	}
	return sizeBytes(size), nil
}

// changedKeys returns an upper bound on the keys in span that the preceding writes change.
func (e *estimate) changedKeys(span storage.Span) (int64, error) {
	changed := int64(0)
	for _, p := range e.puts {
		if span.Contains(p.Key) {
			changed++
		}
	}

	for _, d := range e.deletes {
		if !span.Overlaps(d.Span) {
			continue
		}
		if _, ok := e.deleted[d]; !ok {
			page, err := e.space.Read(e.reader, mvcc.Query{Span: d.Span, CountOnly: true})
			if err != nil {
				return 0, err
			}
			if e.deleted == nil {
				e.deleted = map[*Delete]int64{}
			}
			e.deleted[d] = page.Count
		}
		changed += e.deleted[d]
	}
	return changed, nil
}
