package core

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// occupy takes all turns of a client's only connection, until the returned function is called.
func (m *member) occupy(client string) (free func()) {
	var all []*turns.Work
	for range m.queue.Slots() {
		all = append(all, turns.Begin(turns.Caller{Queue: m.queue, Client: client}))
		must(m.t, all[len(all)-1].Take(m.ctx))
	}
	return func() {
		for _, w := range all {
			w.End()
		}
	}
}

// queued starts n calls of f, and returns when they wait for their turns.
func (m *member) queued(n int, f func() error) <-chan error {
	results := make(chan error, n)
	for range n {
		go func() { results <- f() }()
	}
	testkit.Eventually(m.t, "waiting calls", func() error {
		if got := m.queue.Stats().Waiting; got != n {
			return fmt.Errorf("%d calls wait, want %d", got, n)
		}
		return nil
	})
	return results
}

func (m *member) largeTree() (index uint64) {
	for i := range 100 {
		index = m.discover(kvSet(fmt.Sprint("tree/", i), strings.Repeat("v", 1000)))
	}
	return index
}

func TestReadIsAuthorizedAfterItsWait(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	for i := range 100 {
		m.put(fmt.Sprint("a", i), strings.Repeat("v", 1000))
	}
	m.auth(map[string]storage.Span{"alice": span("a", "b")})
	alice, root, free := m.login("alice", "pw-alice"), m.login("root", "secret"), m.occupy("alice")
	request := RangeRequest{Space: mvcc.SpaceEtcd, Query: mvcc.Query{Span: span("a", "b")}}
	result := m.queued(1, func() error {
		_, err := m.Range(m.ctx, alice, request)
		return err
	})
	if _, err := m.Range(m.ctx, m.system, request); err != nil {
		t.Errorf("the member's own read returned %v, want it to need no turn", err)
	}
	must(t, m.Users.AuthChange(m.ctx, root, &state.AuthChange{Op: state.UserDelete, User: "alice"}))
	if free(); <-result == nil {
		t.Error("a user that was deleted during the wait has read the keys, want an error")
	}
}

func TestWaitingReadsDelayNoShutdown(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.largeTree()
	free := m.occupy("")
	result := m.queued(1, func() error {
		_, err := m.Lookups.Lookup(m.ctx, m.anon, LookupRequest{Query: catalog.Query{Kind: catalog.QueryPairs, Name: "tree/"}})
		return err
	})
	if refs := m.current.Load().refs.Load(); refs != 1 {
		t.Errorf("the state has %d references, want none from the waiting read", refs)
	}
	m.Close()
	free()
	want(t, <-result, ErrStopped)
}

func TestWaitingLookupsShareOneCurrentRead(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.largeTree()
	tree := catalog.Query{Kind: catalog.QueryPairs, Name: "tree/"}
	m.mustLook(tree) // a read from before the next write must not be shared
	index, free := m.discover(kvSet("tree/0", "new")), m.occupy("")
	const callers = 20
	values := make(chan *byte, callers)
	results := m.queued(callers, func() error {
		found, err := m.Lookups.Lookup(m.ctx, m.anon, LookupRequest{Query: tree})
		if err != nil || found.Index != index {
			return fmt.Errorf("got index %d (%v), want %d", found.Index, err, index)
		}
		values <- &found.Pairs[0].Value[0]
		return nil
	})
	free()
	reads := map[*byte]bool{}
	for range callers {
		must(t, <-results)
		reads[<-values] = true
	}
	if m.pass(time.Second); len(reads) != 1 || len(m.Lookups.flights.byQuery) != 0 {
		t.Errorf("%d reads, and %d answers remain after a tick; want 1 and 0", len(reads), len(m.Lookups.flights.byQuery))
	}
}

func TestBlockedLookupHoldsNoTurn(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	index, work := m.largeTree(), turns.Begin(turns.Caller{Queue: m.queue})
	ctx, cancel := context.WithCancel(turns.With(m.ctx, work))
	wait := m.blocked(ctx, m.anon, LookupRequest{Query: catalog.Query{Kind: catalog.QueryPairs, Name: "tree/"}, MinIndex: index, Wait: time.Minute})
	testkit.Eventually(t, "the end of the turn", func() error {
		if s := m.queue.Stats(); s.Turns != 1 || s.Running != 0 {
			return fmt.Errorf("got %+v, want one turn that has ended", s)
		}
		return nil
	})
	cancel()
	_, err := wait()
	want(t, err, context.Canceled)
}
