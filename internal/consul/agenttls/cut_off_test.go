package agenttls

import (
	"maps"
	"testing"

	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestAccessOfRevokedNode(t *testing.T) {
	t.Parallel()
	l := newLab(t, true)
	c := l.add("C1", "node", Options{Pinned: true})
	c.keys = l.server.keys
	c.call()
	issuer := Issuer{Store: func() (Store, error) { return l, nil }, Files: true, Issuing: true}
	var cache Revocations
	want := func(when string, want agent.CutOffNodes) {
		t.Helper()
		before := l.scans
		for range 3 {
			got, err := issuer.CutOff(t.Context(), &cache, l.now)
			if must(t, err); !maps.Equal(got, want) {
				t.Fatalf("%s: got %v, want %v", when, got, want)
			}
		}
		if n := l.scans - before; n > 1 {
			t.Errorf("%s: got %d scans of unchanged rows, want at most 1", when, n)
		}
	}
	revoke := func(level uint32) {
		l.level = level
		_, err := l.operate(Command{Verb: Revoke, Node: "C1"})
		must(t, err)
	}
	must(t, issuer.NoteAccess(t.Context(), "C1"))
	want("before a revocation", nil)
	revoke(state.WithdrawLevel - 1)
	want("if the node may have moved to certificate files unnoticed", nil)
	revoke(state.WithdrawLevel)
	c.call()
	want("after a revocation", agent.CutOffNodes{"c1": agent.CutOffLately})
	l.approve(c)
	want("after an approval that the agent has not used", nil)
	c.call()
	want("after the agent's call", agent.CutOffNodes{"c1": agent.Returned})
	revoke(state.WithdrawLevel)
	l.now = l.now.Add(forgetAfter)
	want("long after another revocation", agent.CutOffNodes{"c1": agent.CutOffLongAgo})
	must(t, issuer.NoteAccess(t.Context(), "C1"))
	want("with a certificate file", agent.CutOffNodes{"c1": agent.Returned})
}
