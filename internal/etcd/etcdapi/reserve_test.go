package etcdapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// startWithoutMemory returns a member with 3 MB in 300 keys below "k", and the unread response that
// fills its budget.
func startWithoutMemory(t *testing.T) (*member, turns.Caller, *budget.Budget, *budget.Answer) {
	b := budget.New(budget.Options{Bytes: 64 << 20})
	m, caller := startWithTurns(t, func(o *Options) { o.Budget = b }, 300, 10_000)
	unread := b.Begin(nil)
	if !unread.TryGrow(64 << 20) {
		t.Fatal("an empty budget has no room")
	}
	unread.Complete()
	return m, caller, b, unread
}

func getPrefix(opts ...clientv3.OpOption) clientv3.Op {
	return clientv3.OpGet("k", append(opts, clientv3.WithPrefix())...)
}

// smallRanges returns ranges that cover all keys below "k" and have a small result.
func smallRanges() map[string]clientv3.Op {
	five := clientv3.WithLimit(5)
	return map[string]clientv3.Op{
		"first key":      getPrefix(clientv3.WithLimit(1)),
		"page":           getPrefix(five),
		"later page":     clientv3.OpGet("k0100", clientv3.WithRange("l"), five),
		"last keys":      getPrefix(five, clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend)),
		"newest":         getPrefix(five, clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend)),
		"by value":       getPrefix(five, clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend)),
		"filtered":       getPrefix(clientv3.WithMaxModRev(5)),
		"filtered page":  getPrefix(five, clientv3.WithMinModRev(100)),
		"keys only":      getPrefix(clientv3.WithKeysOnly()),
		"count only":     getPrefix(clientv3.WithCountOnly()),
		"older revision": getPrefix(clientv3.WithRev(5)),
	}
}

func TestWritesWithSmallResponsesWaitForNothing(t *testing.T) {
	t.Parallel()
	m, caller, _, _ := startWithoutMemory(t)
	other := turns.Begin(caller)
	defer other.End()
	must(t, other.Take(t.Context()))
	c, put := m.client(), clientv3.OpPut("worker", "1")

	for name, get := range smallRanges() {
		nested := clientv3.OpTxn(nil, []clientv3.Op{get}, []clientv3.Op{get})
		for _, ops := range [][]clientv3.Op{{put, get}, {put, nested}, {clientv3.OpDelete("k0299"), get}} {
			if _, err := c.Txn(short(t)).Then(ops...).Commit(); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
	}

	const lastFive = `{"request_range":{"key":"aw==","range_end":"bA==","limit":5,"sort_order":"DESCEND"}}`
	if code, body := m.post("/v3/kv/txn", `{"success":[{"request_put":{"key":"YQ=="}},`+lastFive+`]}`); code != http.StatusOK {
		t.Errorf("the gateway returned %d: %s", code, body)
	}

	// The deleted keys stay in the lock's prefix until a compaction.
	must(t, second(c.Put(short(t), "lock/first", "")))
	for i := range 3 {
		var puts []clientv3.Op
		for j := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprint("lock/", i, "-", j), ""))
		}
		must(t, second(c.Txn(short(t)).Then(puts...).Commit()))
	}
	must(t, second(c.Delete(short(t), "lock/", clientv3.WithPrefix(), clientv3.WithPrevKV())))
	session, err := concurrency.NewSession(c)
	must(t, err)
	defer session.Close()
	must(t, concurrency.NewMutex(session, "lock").Lock(short(t)))
}

func TestReadsWithSmallResponsesNeedNoMemory(t *testing.T) {
	t.Parallel()
	m, _, _, _ := startWithoutMemory(t)
	c := m.client()
	for name, get := range smallRanges() {
		if _, err := c.Do(short(t), get); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if _, err := c.Txn(short(t)).Then(get).Commit(); err != nil {
			t.Fatalf("%s in a transaction: %v", name, err)
		}
	}
}

func TestWritesWithLargeResponsesWaitBeforeTheyAreApplied(t *testing.T) {
	t.Parallel()
	m, _, b, _ := startWithoutMemory(t)
	c, put := m.client(), clientv3.OpPut("written", strings.Repeat("v", 100<<10))
	must(t, second(c.Put(short(t), "j", "a small first key")))
	must(t, second(c.Put(short(t), "kz", strings.Repeat("v", 500<<10))))
	must(t, second(c.Compact(short(t), 10)))
	newest := clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend)

	for name, branches := range map[string][2][]clientv3.Op{
		"large page":             {{put, getPrefix(clientv3.WithLimit(100))}},
		"large value sorts last": {{put, getPrefix(clientv3.WithLimit(3), newest)}},
		"previous values":        {{put, clientv3.OpDelete("k", clientv3.WithPrefix(), clientv3.WithPrevKV())}},
		"own value":              {append([]clientv3.Op{put}, slices.Repeat([]clientv3.Op{clientv3.OpGet("written")}, 5)...)},
		"uncovered by a delete":  {{put, clientv3.OpDelete("j", clientv3.WithRange("kz")), clientv3.OpGet("j", clientv3.WithRange("l"), clientv3.WithLimit(3))}},
		"compacted other branch": {{put, getPrefix()}, {getPrefix(clientv3.WithRev(2))}},
	} {
		ctx, giveUp := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- second(c.Txn(ctx).Then(branches[0]...).Else(branches[1]...).Commit()) }()
		testkit.Until(t, name+" waits for memory", func() bool { return b.Stats().Waiting == 1 })
		giveUp()
		<-done
		testkit.Until(t, name+" has left", func() bool { return b.Stats().Waiting == 0 })

		got, err := c.Get(short(t), "written")
		must(t, err)
		if got.Count != 0 {
			t.Fatalf("%s: the transaction was applied before it had memory", name)
		}
	}
}

func TestKeysOfALeaseWaitForMemory(t *testing.T) {
	t.Parallel()
	m, _, b, unread := startWithoutMemory(t)
	c := m.client()
	lease, err := c.Grant(short(t), 600)
	must(t, err)
	const keys = 30
	for i := range keys {
		must(t, second(c.Put(short(t), fmt.Sprint(i, strings.Repeat("k", 50<<10)), "", clientv3.WithLease(lease.ID))))
	}
	must(t, second(c.TimeToLive(short(t), lease.ID)))
	must(t, second(c.Leases(short(t))))

	var got *clientv3.LeaseTimeToLiveResponse
	done := make(chan error, 1)
	go func() {
		var err error
		got, err = c.TimeToLive(t.Context(), lease.ID, clientv3.WithAttachedKeys())
		done <- err
	}()
	testkit.Until(t, "the list waits for memory", func() bool { return b.Stats().Waiting == 1 })
	unread.End()
	must(t, <-done)
	if len(got.Keys) != keys {
		t.Errorf("got %d keys, want %d", len(got.Keys), keys)
	}

	code, body := m.post("/v3/lease/timetolive", fmt.Sprintf(`{"ID":"%d","keys":true}`, lease.ID))
	if code != http.StatusOK || len(body) < keys*50<<10 {
		t.Errorf("the gateway returned status %d and %d bytes, want all keys", code, len(body))
	}
	testkit.Until(t, "all memory is released", func() bool { return b.Stats().Used == 0 })
}
