package agent

import (
	"context"
	"net"
	"slices"
	"testing"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/store/catalog"
)

// withdrawing returns a leader's agent whose successive calls of CutOff return the given sets. The
// last set remains.
func withdrawing(t *testing.T, d *directory, sets ...CutOffNodes) (leader *Agent, pass func()) {
	o := options(t, d, "node-01")
	o.CutOff = func(context.Context) (CutOffNodes, error) {
		next := sets[0]
		sets = sets[min(1, len(sets)-1):]
		return next, nil
	}
	leader = build(t, o)
	return leader, func() {
		t.Helper()
		nodes, err := leader.unmarked(t.Context())
		if err == nil && len(nodes) > 0 {
			err = leader.withdraw(t.Context(), nodes)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func (d *directory) withdrawn(node string) bool {
	c := d.check(node, AccessCheck)
	return c != nil && c.Status == Critical && c.ServiceID == ""
}

func TestLeaderMarksOnlyAgentsThatAreCutOff(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	want := map[string]bool{"Revoked": true, "gossiping": true, "prepared": true, "unknown": false, "external": false, "enrolled": false}
	for name := range want {
		d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: name, Address: "10.0.0.1"}})
	}
	d.do(slices.Concat(health("gossiping", Passing, outputAlive, nil), health("unknown", Passing, outputAlive, nil))...)
	d.do(catalog.Op{Verb: catalog.ServiceSet, Service: &catalog.Service{Node: "prepared", ID: "s", Name: "s"}},
		catalog.Op{Verb: catalog.CheckSet, Check: &catalog.Check{Node: "prepared", ID: AccessCheck, Name: "x", ServiceID: "s", Status: Critical}})
	_, pass := withdrawing(t, d,
		CutOffNodes{"revoked": true, "gossiping": false, "prepared": true, "external": false, "gone": true, "enrolled": true},
		CutOffNodes{"revoked": true, "gossiping": false, "prepared": true, "external": false, "gone": true})
	pass()
	for name, want := range want {
		if got := d.withdrawn(name); got != want {
			t.Errorf("%s: withdrawn is %t, want %t", name, got, want)
		}
	}
	d.written()
	if pass(); d.written() != 0 {
		t.Error("a second pass wrote to the catalog")
	}
}

func TestOnlyTheAgentsSyncEndsWithdrawal(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	a := build(t, options(t, d, "node-02"))
	registered(t, a, `{"Name":"web"}`)
	leader, pass := withdrawing(t, d, CutOffNodes{"node-02": true}, CutOffNodes{"node-02": true}, nil)
	pass()
	r := &reconciler{g: &gossip{a: leader}}
	for _, m := range []serf.Member{
		{Status: serf.StatusFailed},
		{Status: serf.StatusAlive, Tags: map[string]string{"id": "00000000-0000-0000-0000-000000000099"}},
		{Status: serf.StatusFailed},
		{Status: serf.StatusAlive, Tags: map[string]string{"id": a.o.Node.ID}},
	} {
		m.Name, m.Addr = "node-02", net.ParseIP("127.0.0.1")
		if err := r.members(t.Context(), []serf.Member{m}, nil); err != nil || !d.withdrawn("node-02") {
			t.Fatalf("the gossip %+v ended the withdrawal: %v", m, err)
		}
	}
	if pass(); !d.withdrawn("node-02") {
		t.Fatal("a certificate that the agent does not use ended the withdrawal")
	}
	if err := a.syncFull(t.Context()); err != nil || d.check("node-02", AccessCheck) != nil {
		t.Errorf("the agent's sync did not remove the check: %v", err)
	}
}
