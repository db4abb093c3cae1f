package agent

import (
	"context"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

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
	w := withdrawer{o: &leader.o}
	return leader, func() {
		t.Helper()
		mark, restore, err := w.survey(t.Context())
		if err == nil {
			err = w.apply(t.Context(), mark, restore)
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
		CutOffNodes{"revoked": CutOffLately, "gossiping": CutOffLongAgo, "prepared": CutOffLately, "external": CutOffLongAgo, "gone": CutOffLately, "enrolled": CutOffLately},
		CutOffNodes{"revoked": CutOffLately, "gossiping": CutOffLongAgo, "prepared": CutOffLately, "external": CutOffLongAgo, "gone": CutOffLately})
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

func TestGossipDoesNotEndWithdrawal(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	a := build(t, options(t, d, "node-02"))
	registered(t, a, `{"Name":"web"}`)
	cutOff := CutOffNodes{"node-02": CutOffLately}
	leader, pass := withdrawing(t, d, cutOff, cutOff, cutOff, nil)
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

func TestDeregistrationDoesNotEndWithdrawal(t *testing.T) {
	t.Parallel()
	set := func(name, id string) catalog.Op {
		return catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: name, ID: id}}
	}
	remove := catalog.Op{Verb: catalog.CheckDelete, Check: &catalog.Check{Node: "web1", ID: AccessCheck}}
	for name, ops := range map[string][]catalog.Op{
		"no operation": nil, "a deregistration": {remove}, "a registration": {set("web1", "id")},
		"another node": {set("web2", "id"), remove}, "a node without an ID": {set("web1", ""), remove},
	} {
		if node := EndsWithdrawal(ops); node != "" {
			t.Errorf("%s: got %q, want no node", name, node)
		}
	}
}

func TestSyncRemovesAccessCheckLast(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	a := build(t, options(t, d, "node-02"))
	registered(t, a, `{"Name":"web","Check":{"TTL":"1h"}}`)
	_, pass := withdrawing(t, d, CutOffNodes{"node-02": CutOffLately})
	pass()
	d.do(catalog.Op{Verb: catalog.CheckSet, Check: &catalog.Check{Node: "node-02", ID: "service:web", Name: "outdated", ServiceID: "web", Status: Passing}})
	d.written()
	if err := a.syncFull(t.Context()); err != nil {
		t.Fatal(err)
	}
	ops := slices.Concat(d.writes...)
	if !removesAccessCheck(ops[len(ops)-1]) || EndsWithdrawal(ops) != "node-02" || d.check("node-02", "service:web").Status != Critical {
		t.Errorf("got %+v, want the node, the current result, and then the removal", ops)
	}
}

func TestLeaderRestoresReturnedAgentAfterItsRetries(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "Web1", Address: "10.0.0.1"}})
	nodes, now := CutOffNodes{}, time.Now()
	leader, pass := withdrawing(t, d, nodes)
	leader.o.Now = func() time.Time { return now }
	for i, step := range []struct {
		access NodeAccess
		after  time.Duration
		want   bool
	}{
		{CutOffLately, 0, true}, {0, time.Hour, true}, {Returned, time.Hour, true}, {CutOffLately, time.Hour, true},
		{Returned, time.Hour, true}, {Returned, 2 * syncRetry, true}, {Returned, restoreAfter, false},
	} {
		nodes["web1"], now = step.access, now.Add(step.after)
		if pass(); d.withdrawn("Web1") != step.want {
			t.Fatalf("step %d: withdrawn is %t, want %t", i, !step.want, step.want)
		}
	}
}

func TestMassWithdrawalSparesAgentsThatRecover(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	all := CutOffNodes{}
	for i := range 3 * syncBatch {
		name := fmt.Sprint("web", i)
		all[name] = CutOffLately
		d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: name, Address: "10.0.0.1"}})
	}
	d.written()
	_, pass := withdrawing(t, d, all, all, nil) // the agents recover during the first batch
	pass()
	for name := range all {
		if d.withdrawn(name) {
			t.Fatalf("%s is withdrawn, want no check after its recovery", name)
		}
	}
	if n := d.written(); n != 2 {
		t.Errorf("got %d proposals, want one batch and its reversal", n)
	}
}
