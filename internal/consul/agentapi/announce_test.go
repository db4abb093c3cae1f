package agentapi

import (
	"context"
	"encoding/binary"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// treeDirectory returns one value of the given size, and counts the batches that it has applied.
type treeDirectory struct {
	directory
	bytes    int
	measures bool
	applied  atomic.Int64
}

func (d *treeDirectory) Discover(ctx context.Context, _ policy.Principal, _ []catalog.Op) (catalog.Outcome, error) {
	out := catalog.Outcome{Results: []catalog.Result{{}, {Pairs: []catalog.Pair{{Key: "a", Value: make([]byte, d.bytes)}}}}}
	if reserve := core.ReservationOf(ctx); reserve != nil && d.measures {
		if err := reserve(catalog.ResultSize{Readable: out.Size()}); err != nil {
			return catalog.Outcome{}, err
		}
	}
	d.applied.Add(1)
	return out, nil
}

// fullBudget returns a budget, and the unread response that fills it.
func fullBudget(t *testing.T) (*budget.Budget, *budget.Answer) {
	b := budget.New(budget.Options{Bytes: 8 << 20})
	unread := b.Begin(nil)
	if !unread.TryGrow(8 << 20) {
		t.Fatal("an empty budget has no room")
	}
	unread.Complete()
	return b, unread
}

// writeAndRead sends a write with a get-tree as a client agent does, and returns the bytes that the
// agent has reserved when it would encode the response.
func writeAndRead(t *testing.T, agent *budget.Budget, c *Client) (reserved int64) {
	ops := append(set(), catalog.Op{Verb: catalog.KVGetTree, Pair: &catalog.Pair{}})
	handler := agent.Handler(nil, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		out, err := DiscoverWithinBudget(r.Context(), ops, 5, func(ctx context.Context) (catalog.Outcome, error) {
			return c.Discover(ctx, anybody, ops)
		})
		if err != nil || len(out.Results) != 2 {
			t.Errorf("got %d results and %v, want 2 results", len(out.Results), err)
		}
		reserved = budget.OfRequest(r.Context()).Reserved()
	}))
	handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/", nil))
	return reserved
}

func TestLargeTransactionWaitsForMemoryBeforeItIsApplied(t *testing.T) {
	t.Parallel()
	agent, unreadOnAgent := fullBudget(t)
	server, unreadOnServer := fullBudget(t)
	d := &treeDirectory{bytes: 1 << 20, measures: true}
	address, _ := serve(t, listen(t), ServerOptions{Directory: d, Principal: open, Answers: server})
	c := client(t, options(address))

	reserved := make(chan int64, 1)
	go func() { reserved <- writeAndRead(t, agent, c) }()
	testkit.Until(t, "the agent waits for memory", func() bool { return agent.Stats().Waiting == 1 })
	unreadOnAgent.End()
	testkit.Until(t, "the server waits for memory", func() bool { return server.Stats().Waiting == 1 })
	if d.applied.Load() != 0 {
		t.Error("the transaction was applied before it had memory")
	}
	unreadOnServer.End()

	if got := <-reserved; got < 5<<20 || d.applied.Load() != 1 {
		t.Errorf("%d bytes were reserved for %d transactions, want 5 MiB for one", got, d.applied.Load())
	}
	testkit.Until(t, "all memory is released", func() bool { return agent.Stats().Used+server.Stats().Used == 0 })
}

func TestSmallTransactionDoesNotWaitForMemory(t *testing.T) {
	t.Parallel()
	agent, _ := fullBudget(t)
	server, _ := fullBudget(t)
	d := &treeDirectory{bytes: 100 << 10, measures: true}
	address, _ := serve(t, listen(t), ServerOptions{Directory: d, Principal: open, Answers: server})

	if got := writeAndRead(t, agent, client(t, options(address))); got != 0 {
		t.Errorf("%d bytes were reserved, want none", got)
	}
}

func TestUnannouncedResultsCountAgainstTheBudget(t *testing.T) {
	t.Parallel()
	d := &treeDirectory{bytes: 1 << 20}
	address, _ := serve(t, listen(t), ServerOptions{Directory: d, Principal: open})

	got := writeAndRead(t, budget.New(budget.Options{}), client(t, options(address)))
	if got < 5<<20 || d.applied.Load() != 1 {
		t.Errorf("%d bytes were reserved for %d transactions, want 5 MiB for one", got, d.applied.Load())
	}
}

func FuzzAnnouncement(f *testing.F) {
	f.Add([]byte{})
	f.Add(binary.AppendUvarint(nil, 1<<20))
	f.Add(binary.AppendUvarint(nil, 1<<63))
	f.Fuzz(func(t *testing.T, body []byte) {
		fuzztest.Limit(t, len(body))
		large, _ := errors.AsType[announcement](decodeAnnouncement(body))
		if large.bytes < 0 || large.bytes > catalog.MaxResultBytes {
			t.Errorf("a server can make the agent reserve %d bytes", large.bytes)
		}
	})
}
