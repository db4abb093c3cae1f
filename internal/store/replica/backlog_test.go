package replica

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestBacklogCoversWhatFasterFollowerAcknowledged(t *testing.T) {
	t.Parallel()
	var slow atomic.Bool
	resume := make(chan struct{})
	c, lead := steadyCluster(t, 3, func(n *node) {
		n.hook = func(step string) {
			if n.id == 1 && step == "apply" && slow.Load() {
				<-resume
			}
		}
	})
	defer close(resume)
	c.put(lead, "before")
	slow.Store(true)
	c.put(c.nodes[2], "acknowledged")
	b := lead.r.Backlog()
	if b.Term == 0 || b.Committed <= b.Applied || c.nodes[2].r.Backlog().Term != 0 {
		t.Fatalf("got the backlog %+v, want unapplied entries, and a term only on the leader", b)
	}
	if err := lead.r.Confirm(c.ctx); err != nil {
		t.Fatalf("Confirm must not wait for the applier: %v", err)
	}
	entries, ok, err := lead.r.CommittedAfter(c.ctx, b.Applied, 1<<20)
	if !ok || err != nil || !slices.ContainsFunc(entries, func(e Entry) bool { return string(e.Data[9:]) == "acknowledged" }) {
		t.Errorf("got %v, %v, %v; want the acknowledged entry", entries, ok, err)
	}
}

func TestCallsAreLimitedByBytes(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ calls, size, served int }{{1000, 16, 1000}, {9, 8 << 20, 8}} {
		c := emptyCluster(t)
		members := []Peer{{ID: 1, URLs: []string{urlOf(1)}}, {ID: 2, URLs: []string{urlOf(2)}}}
		caller, callee := c.create(1, members, []uint64{1, 2}), c.create(2, members, []uint64{1, 2})
		served, answer := make(chan struct{}, test.calls), make(chan struct{})
		callee.r.Handle("wait", func(ctx context.Context, _ policy.Principal, _ []byte) ([]byte, error) {
			served <- struct{}{}
			select {
			case <-answer:
			case <-ctx.Done():
			}
			return nil, nil
		})
		caller.start()
		callee.start()
		testkit.Until(t, "the members are connected", func() bool { return caller.r.peers.link(2) != nil })
		results, payload := make(chan error, test.calls), make([]byte, test.size)
		for i := range test.calls {
			go func() {
				_, err := caller.r.Call(c.ctx, 2, "wait", payload)
				results <- err
			}()
			select {
			case <-served:
				if i >= test.served {
					t.Errorf("call %d of %d bytes was served, want a refusal", i+1, test.size)
				}
			case err := <-results:
				if i < test.served || !errors.Is(err, fault.ErrTooManyRequests) {
					t.Fatalf("call %d of %d bytes failed with %v, want %d calls to be served", i+1, test.size, err, test.served)
				}
			}
		}
		close(answer)
	}
}
