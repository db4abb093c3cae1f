package authority

import (
	"fmt"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestForgetRequests: old requests go, however many they are. One that was made again meanwhile stays, and keeps no other from going.
func TestForgetRequests(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	ask := func(n int) {
		var rows []*state.Put
		for i := range n {
			row, err := putJSON(fmt.Appendf(nil, caspace.RequestRows+"%08x", i), repeatRecord{At: h.now})
			h.check(err)
			rows = append(rows, row)
		}
		for some := range slices.Chunk(rows, 1000) {
			_, err := h.commit(ctx, h.o.System, nil, some...)
			h.check(err)
		}
	}
	left := func(want int) (rows []*mvcc.KV) {
		t.Helper()
		h.check(h.space.Scan(ctx, caspace.Prefix(caspace.RequestRows), true, func(kv *mvcc.KV) error {
			rows = append(rows, kv)
			return nil
		}))
		if len(rows) != want {
			t.Fatalf("%d requests are left, want %d", len(rows), want)
		}
		return rows
	}
	ask(prunePage + 5)
	h.now = h.now.Add(2 * RepeatWindow)
	ask(3)
	h.check(h.Signing.pruneRequests(ctx))
	h.check(h.Signing.pruneRequests(ctx))
	read := left(3)
	ask(1)
	h.check(h.remove(ctx, read))
	left(1)
}
