// The race detector allocates too, and makes sync.Pool drop buffers at random.

//go:build !race

package state

import (
	"fmt"
	"runtime"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// TestLargeDeletionsAllocateLittle bounds all allocations of a deletion, and therefore its peak. The
// allocations include garbage and the engine's files, which the test keeps in memory. The test is not
// parallel, because it reads the statistics of the process.
func TestLargeDeletionsAllocateLittle(t *testing.T) {
	const keys, perEntry = 40_000, 2000
	key := func(i int) []byte { return fmt.Appendf(nil, "t/%062d", i) }
	system := policy.NewSystem("test")
	puts := func(lease int64) func(b *bench, from int) {
		return func(b *bench, from int) {
			var calls []Call
			for i := range perEntry {
				calls = append(calls, Call{Who: system, Request: &Put{Space: mvcc.SpaceEtcd, Key: key(from + i), Lease: lease}})
			}
			b.apply(b.encode(calls...))
		}
	}
	entries := func(b *bench, from int) {
		var ops []catalog.Op
		for i := range perEntry {
			ops = append(ops, kvSet(string(key(from+i)), ""))
		}
		b.discover(system, ops...)
	}
	all := &Delete{Space: mvcc.SpaceEtcd, Span: storage.PrefixSpan([]byte("t/"))}
	for _, c := range []struct {
		name    string
		fill    func(b *bench, from int)
		request Request
		most    uint64 // bytes per key
	}{
		{"range in a transaction", puts(0), &Txn{Space: mvcc.SpaceEtcd, Success: []Op{{Delete: all}, {Range: &mvcc.Query{Span: all.Span}}}}, 1300},
		{"lease expiry", puts(1), &LeaseRevoke{IDs: []int64{1}, Expired: true}, 1300},
		{"Consul tree", entries, &ConsulTxn{Ops: []catalog.Op{{Verb: catalog.KVDeleteTree, Pair: &catalog.Pair{Key: "t/"}}}}, 1600},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := consulBench(t)
			b.must(&LeaseGrant{ID: 1, TTL: 60})
			for from := 0; from < keys; from += perEntry {
				c.fill(b, from)
			}
			if err := b.engine.Compact(t.Context(), storage.Span{Start: []byte{0}}); err != nil { // leaves no background work
				t.Fatal(err)
			}
			entry := b.encode(Call{Who: system, Request: c.request})
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			revisions := b.apply(entry).Events[c.request.space()]
			runtime.ReadMemStats(&after)
			if len(revisions) != 1 || len(revisions[0].Events) != keys || b.machine.Space(c.request.space()).Keys() != 0 {
				t.Fatalf("got %d revisions, want one that deletes all %d keys", len(revisions), keys)
			}
			if got := (after.TotalAlloc - before.TotalAlloc) / keys; got > c.most {
				t.Errorf("allocated %d bytes per key, want at most %d", got, c.most)
			}
		})
	}
}
