package catalog

import (
	"fmt"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// TestExtremeOps: whatever a client writes into an operation, and whatever the time is, the operation is done or refused.
func TestExtremeOps(t *testing.T) {
	ops, _, _ := samples()
	b := newBench(t)
	what := ""
	defer func() {
		if r := recover(); r != nil {
			t.Fatalf("%s: panic: %v", what, r)
		}
	}()
	web := service("n", "i", "web", "t")
	passing := check("n", "c", "i", Passing)
	for i := range ops {
		batch := Batch{Ops: ops[i : i+1], Time: 1}
		fuzztest.Extremes(&batch, func(path string) {
			what = fmt.Sprintf("verb %d: %s", ops[i].Verb, path)
			b.time = batch.Time
			// What an earlier round has ended is there again, and the session holds the pair's lock.
			b.apply(true, []Op{node("n"), web, passing}, []Op{session("s", "n", "c")}, []Op{pairOp(KVLock, "k\x00", "v", "s")}, batch.Ops)
		})
	}
	for k := QueryPair - 1; k <= QueryLocks+1; k++ {
		q := Query{Kind: k, Name: "n", Separator: "/"}
		fuzztest.Extremes(&q, func(path string) {
			what = fmt.Sprintf("query %d: %s", k, path)
			if _, err := Read(b.e, b.kv, b.cat, q); err != nil && q.Kind >= QueryPair && q.Kind <= QueryLocks {
				t.Errorf("%s: %v", what, err)
			}
		})
	}
	page := struct {
		After string
		Limit int
	}{"a", 3}
	fuzztest.Extremes(&page, func(path string) {
		what = "sessions: " + path
		if _, err := SessionsAfter(b.e, b.cat, page.After, page.Limit); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	})
}
