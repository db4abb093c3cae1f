package agent

import (
	"net"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestRebuiltHostReplacesRestoredNode(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	d := openDirectory(t)
	synctest.Test(t, func(t *testing.T) {
		const id = "99999999-0000-0000-0000-00000000000"
		d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{ID: id + "1", Name: "web", Address: "10.0.0.1"}},
			catalog.Op{Verb: catalog.CheckSet, Check: &catalog.Check{Node: "web", ID: SerfHealth, Name: serfHealthName, Status: Passing}})
		r := &reconciler{g: &gossip{a: build(t, options(t, d, "node-01"))}}
		rebuilt := serf.Member{Name: "web", Addr: net.IPv4(10, 0, 0, 2), Status: serf.StatusAlive, Tags: map[string]string{"id": id + "2"}}
		for _, want := range []string{"10.0.0.1", "10.0.0.1", "10.0.0.2"} {
			if err := r.members(t.Context(), []serf.Member{rebuilt}, nil); err != nil {
				t.Fatal(err)
			}
			if got := d.look(catalog.QueryNode, "web").Nodes[0].Address; got != want {
				t.Errorf("the node has the address %s, want %s", got, want)
			}
			pass(supersedeAfter / 2)
		}
	})
}
