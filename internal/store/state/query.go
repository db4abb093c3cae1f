package state

import (
	"encoding/binary"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	queryKeysOnly = 1 << iota
	queryCountOnly
	queryNoCount
	querySort
	queryNumbers // first of one bit per field of queryNumber, set if the field is not 0
)

// queryNumber returns the numeric fields of a query in encoding order.
func queryNumber(q *mvcc.Query) [7]*int64 {
	return [7]*int64{&q.Revision, &q.Limit, &q.MaxBytes, &q.MinModRevision, &q.MaxModRevision, &q.MinCreateRevision, &q.MaxCreateRevision}
}

func appendQuery(b []byte, q *mvcc.Query) []byte {
	flags := uint64(wire.Flag(q.KeysOnly, queryKeysOnly) | wire.Flag(q.CountOnly, queryCountOnly) | wire.Flag(q.NoCount, queryNoCount) |
		wire.Flag(q.Target != 0 || q.Order != 0, querySort))
	numbers := queryNumber(q)
	for i, n := range numbers {
		if *n != 0 {
			flags |= queryNumbers << i
		}
	}
	b = binary.AppendUvarint(b, flags)
	if flags&querySort != 0 {
		b = append(b, byte(q.Target), byte(q.Order))
	}
	for _, n := range numbers {
		if *n != 0 {
			b = binary.AppendVarint(b, *n)
		}
	}
	return appendSpan(b, q.Span)
}

func (d *decoder) query() *mvcc.Query {
	q := new(mvcc.Query)
	numbers := queryNumber(q)
	flags := d.Uvarint()
	if flags >= queryNumbers<<len(numbers) {
		d.Fail()
		return q
	}
	q.KeysOnly, q.CountOnly, q.NoCount = flags&queryKeysOnly != 0, flags&queryCountOnly != 0, flags&queryNoCount != 0
	if flags&querySort != 0 {
		q.Target, q.Order = mvcc.SortTarget(d.Byte()), mvcc.SortOrder(d.Byte())
		if q.Target == 0 && q.Order == 0 {
			d.Fail()
		}
	}
	for i, n := range numbers {
		if flags&(queryNumbers<<i) != 0 {
			if *n = d.Varint(); *n == 0 {
				d.Fail()
			}
		}
	}
	q.Span = d.span()
	return q
}

// ValidateQuery returns a fault if a query is invalid regardless of the state.
func ValidateQuery(q mvcc.Query) error {
	if f := checkQuery(&q); f != nil {
		return f
	}
	return nil
}

func checkQuery(q *mvcc.Query) *fault.Error {
	if f := checkSpan(q.Span); f != nil {
		return f
	}
	if q.Order > mvcc.SortDescend || q.Target > mvcc.SortByValue {
		return ErrInvalidSort
	}
	return nil
}

// checkSpan rejects a span with an empty start. Keys are never empty, and the range of all keys
// starts at "\x00".
func checkSpan(s storage.Span) *fault.Error {
	if len(s.Start) == 0 {
		return ErrEmptyKey
	}
	return nil
}

func checkSpace(s mvcc.SpaceID) *fault.Error {
	if s < mvcc.SpaceEtcd || s > mvcc.SpaceSystem {
		return ErrUnknownSpace
	}
	return nil
}
