package state

import (
	"bytes"
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// keepsValue reports whether t has a put that keeps a key's value, which MeasureTxn does not follow.
func keepsValue(t *Txn) bool {
	for _, ops := range [...][]Op{t.Success, t.Failure} {
		for _, op := range ops {
			if op.Put != nil && op.Put.IgnoreValue || op.Txn != nil && keepsValue(op.Txn) {
				return true
			}
		}
	}
	return false
}

func TestMeasurementsCoverResults(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		b := newBench(t)
		space := b.machine.Space(mvcc.SpaceEtcd)
		for range rapid.IntRange(1, 25).Draw(rt, "steps") {
			b.do(policy.NewSystem("x"), drawPut(rt))

			// Log commands are accepted or refused by these sizes, so they must be exact.
			q := *drawQuery(rt)
			page, err := space.Read(b.engine, q)
			q.Measure = true
			measured, _ := space.Read(b.engine, q)
			got, want := sizeBytes(measured.Size), pageBytes(page.KVs)
			if err == nil && (got < want || got > want && q.Target != mvcc.SortByValue) {
				rt.Fatalf("%+v measures %d bytes, want %d", q, got, want)
			}

			txn := drawTxn(rt, 0)
			if Validate(txn) != nil || keepsValue(txn) {
				continue
			}
			bound, err := b.machine.MeasureTxn(txn, nil)
			if err != nil {
				rt.Fatal(err)
			}
			if got := answerBytes(b.do(policy.NewSystem("x"), txn).Value); got > bound {
				rt.Fatalf("the result has %d bytes, want at most the measured %d", got, bound)
			}
		}
	})
}

func TestSortedRangeCountsOnlyItsResultFromLevel13(t *testing.T) {
	b := consulBench(t)
	for i := range 10 {
		b.must(&Put{Space: mvcc.SpaceEtcd, Key: fmt.Append(nil, "k", i), Value: bytes.Repeat([]byte("v"), 200)})
	}
	b.machine.limits = readLimits{2000, 2000}
	put := Op{Put: &Put{Space: mvcc.SpaceEtcd, Key: []byte("a")}}
	oldest := func(limit int64) Op {
		return Op{Range: &mvcc.Query{Span: storage.Span{Start: []byte("k")}, Limit: limit, Target: mvcc.SortByCreate, Order: mvcc.SortAscend}}
	}
	run := func(ops ...Op) Result { return b.do(policy.NewSystem("x"), &Txn{Space: mvcc.SpaceEtcd, Success: ops}) }
	small := [][]Op{{put, oldest(1)}, {oldest(1), put}, {oldest(3), put}}

	for _, ops := range small {
		refusedWith(t, run(ops...), ErrReadTooMuch)
	}
	if _, err := b.machine.ReadTxn(&Txn{Space: mvcc.SpaceEtcd, Success: []Op{oldest(1)}}, nil); err != nil {
		t.Errorf("a read-only transaction returned %v, want success at every level", err)
	}

	b.must(&RaiseLevel{Level: levelSortedLimits})
	for i, ops := range small {
		if r := run(ops...); r.Err != nil {
			t.Errorf("transaction %d returned %v, want success", i, r.Err)
		}
	}
	refusedWith(t, run(put, oldest(9)), ErrReadTooMuch)
	refusedWith(t, run(oldest(0), put), ErrReadTooMuch)
}
