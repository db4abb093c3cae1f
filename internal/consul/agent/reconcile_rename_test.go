package agent

import (
	"testing"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// registeredAs returns the reconciler of the agent node-01, which the catalog knows by another name.
func registeredAs(t *testing.T, name string) (*reconciler, *directory) {
	d := openDirectory(t)
	o := gossiping(t, d, "node-01", nil)
	d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: name, ID: o.Node.ID, Address: o.Node.Address}}, health(name, Passing, outputAlive, nil)[0])
	a := build(t, o)
	start(t, a)
	r := &reconciler{g: a.gossip, inCharge: true}
	r.begin()
	return r, d
}

func TestPreviousSpellingDoesNotAffectLiveNode(t *testing.T) {
	t.Parallel()
	r, d := registeredAs(t, "NODE-01")
	o := gossiping(t, openDirectory(t), "node-02", nil)
	o.Node.Name = "NODE-01"
	previous := build(t, o)
	start(t, previous)
	joined(t, previous, r.g.a)
	testkit.Check(t, previous.Leave(t.Context()))
	testkit.Until(t, "the previous agent is gone", func() bool {
		status := statusOf(r.g.a, "NODE-01")
		return status == MemberLeft || status == MemberFailed
	})
	testkit.Check(t, r.reconcileAll(t.Context()))
	testkit.Check(t, r.reconcileNamed(t.Context(), []string{"NODE-01"}))
	if c := d.check("node-01", SerfHealth); c == nil || c.Status != Passing {
		t.Errorf("the check is %+v, want passing", c)
	}
}

func TestRenamedHostFreesItsIDAtOnce(t *testing.T) {
	t.Parallel()
	r, d := registeredAs(t, "previous")
	for range 2 {
		testkit.Check(t, r.reconcileAll(t.Context()))
	}
	if nodes := d.look(catalog.QueryNodes, "").Nodes; len(nodes) != 1 || nodes[0].Name != "node-01" {
		t.Errorf("the catalog has %+v, want only node-01", nodes)
	}
}
