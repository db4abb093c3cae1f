package caspace_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

func start(t *testing.T) caspace.Space {
	return caspace.Space{Core: onemember.Start(t), System: policy.NewSystem("test")}
}

func TestTxnRejectsStaleRevision(t *testing.T) {
	t.Parallel()
	s, key := start(t), []byte(caspace.HostRows+"row")
	for want := range 3 { // the row is absent in the first round
		var got int
		revision, err := s.Load(t.Context(), key, false, &got)
		if err != nil || got != want {
			t.Fatalf("Load = %d, %v; want %d", got, err, want)
		}
		for _, fresh := range []bool{true, false} {
			write := state.Op{Put: caspace.Put(key, fmt.Append(nil, want+1))}
			if done, err := s.Txn(t.Context(), []state.Compare{caspace.Unchanged(key, revision)}, write); err != nil || done != fresh {
				t.Fatalf("Txn at revision %d = %t, %v; want %t", revision, done, err, fresh)
			}
		}
	}
}

func TestScanVisitsPrefixUntilStopped(t *testing.T) {
	t.Parallel()
	const rows = 1001 // more than two pages
	s := start(t)
	ops := []state.Op{{Put: caspace.Put([]byte(caspace.LogRows), nil)}, {Put: caspace.Put([]byte(caspace.LogRows+"a0"), nil)}}
	for i := range rows {
		ops = append(ops, state.Op{Put: caspace.Put(fmt.Appendf(nil, "%sa/%04d", caspace.LogRows, i), fmt.Append(nil, i))})
	}
	for some := range slices.Chunk(ops, 100) {
		if _, err := s.Txn(t.Context(), nil, some...); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		result, want error
		visited      int
	}{{nil, nil, rows}, {caspace.ErrStop, nil, 1}, {io.EOF, io.EOF, 1}} {
		visited := 0
		err := s.Scan(t.Context(), caspace.Prefix(caspace.LogRows+"a/"), false, caspace.JSON(func(_ *mvcc.KV, i int) error {
			if i != visited {
				t.Fatalf("got row %d, want row %d", i, visited)
			}
			visited++
			return c.result
		}))
		if !errors.Is(err, c.want) || visited != c.visited {
			t.Errorf("Scan visited %d rows and returned %v; want %d and %v", visited, err, c.visited, c.want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"number":1}`))
	f.Add([]byte(`{"number":`))
	f.Fuzz(func(t *testing.T, value []byte) {
		fuzztest.Limit(t, len(value))
		var v struct{ Number int }
		if err := caspace.Decode(&mvcc.KV{Value: value}, &v); err == nil && !json.Valid(value) {
			t.Errorf("Decode accepted %q", value)
		}
	})
}
