package etcdapi

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestRangeIsEstimatedFromItsFirstPiece(t *testing.T) {
	const mib = 1 << 20
	values := func(n, size int) []mvcc.KV { return slices.Repeat([]mvcc.KV{{Value: make([]byte, size)}}, n) }
	uniform := values(16, 64<<10)
	skewed := append(values(2, 500<<10), values(100, 100)...)

	for name, c := range map[string]struct {
		page        mvcc.Page
		limit       int64
		least, most int64
	}{
		"one piece":        {mvcc.Page{KVs: uniform[:3], Count: 3}, 0, 256 << 10, 256 << 10},
		"many pieces":      {mvcc.Page{KVs: uniform, Count: 320, More: true}, 0, 20 * mib, 22 * mib},
		"limit":            {mvcc.Page{KVs: uniform, Count: 320, More: true}, 64, 4 * mib, 6 * mib},
		"few large values": {mvcc.Page{KVs: skewed, Count: 10_000, More: true}, 0, 2 * mib, 4 * mib},
		"no keys":          {mvcc.Page{}, 0, 256 << 10, 256 << 10},
	} {
		a := &API{o: Options{Budget: budget.New(budget.Options{})}}
		l := a.newLarge(t.Context())
		if got := l.expectRange(c.page, c.limit); got < c.least || got > c.most {
			t.Errorf("%s: got %d bytes, want %d to %d", name, got, c.least, c.most)
		}
		l.drop()
	}
}

func TestSmallRangePassesARangeThatWaits(t *testing.T) {
	b := budget.New(budget.Options{Bytes: 6 << 20})
	m := startMember(t, memberOptions{api: func(o *Options) { o.Budget = b }})
	c, ctx := m.client(), short(t)
	for i := range 16 {
		must(t, second(c.Put(ctx, fmt.Sprintf("k%02d", i), strings.Repeat("v", 500<<10))))
	}
	unread := b.Begin(nil)
	if !unread.TryGrow(100 << 20) {
		t.Fatal("the first response was refused")
	}

	done := make(chan error, 1)
	go func() { done <- second(c.Get(ctx, "k", clientv3.WithPrefix())) }()
	testkit.Until(t, "the large range waits", func() bool { return b.Stats().Waiting > 0 })
	if held := b.Stats().Used - unread.Reserved(); held != 0 {
		t.Fatalf("the waiting range holds %d bytes, want none", held)
	}
	must(t, second(c.Get(ctx, "k", clientv3.WithPrefix(), clientv3.WithLimit(4))))

	unread.End()
	must(t, <-done)
}
