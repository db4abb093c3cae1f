package agent

import (
	"errors"
	"github.com/hashicorp/serf/serf"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// cloneOf returns the options of an agent with the ID of original, at another address.
func cloneOf(t *testing.T, d Directory, original *Agent, name string, key []byte) Options {
	o := gossiping(t, d, name, key)
	o.Node.ID, o.Gossip.Tags["id"], o.Node.Address = original.o.Node.ID, original.o.Node.ID, "10.9.9.9"
	return o
}

func TestCloneLeavesLiveNodeAlone(t *testing.T) {
	t.Parallel()
	d, k := openDirectory(t), key(t, 16)
	o := gossiping(t, d, "node-01", k)
	leading(&o, always, "node-01")
	server, original := build(t, o), build(t, gossiping(t, d, "node-02", k))
	start(t, server)
	stopOriginal := start(t, original)
	joined(t, original, server)
	at := func(address string) func() bool {
		return func() bool {
			nodes, check := d.look(catalog.QueryNode, "node-02").Nodes, d.check("node-02", SerfHealth)
			return len(nodes) == 1 && nodes[0].Address == address && check != nil && check.Status == Passing
		}
	}
	testkit.Until(t, "the original is in the catalog", at(original.o.Node.Address))

	renamed := build(t, cloneOf(t, d, original, "node-03", k))
	stop := start(t, renamed)
	if _, err := server.Join([]string{renamed.gossipAddress()}); err == nil || !strings.Contains(err.Error(), "conflicting node ID") {
		t.Errorf("a clone with another name joins: %v", err)
	}
	stop()

	o = cloneOf(t, d, original, "node-02", k)
	o.Node.ID, o.FormerIDs = "8f69fde6-3271-483f-9bcc-e213773be190", []string{original.o.Node.ID}
	o.Gossip.Tags["id"] = o.Node.ID
	namesake := build(t, o)
	stop = start(t, namesake)
	if err := namesake.syncFull(t.Context()); err == nil {
		t.Error("a clone with a new ID takes the node")
	}
	stop()

	clone := build(t, cloneOf(t, d, original, "node-02", k))
	stop = start(t, clone)
	_, err := clone.Join([]string{server.gossipAddress()})
	testkit.Check(t, err)
	if err := clone.syncFull(t.Context()); !errors.Is(err, errRegisteredElsewhere) {
		t.Errorf("the clone's sync: got %v, want %v", err, errRegisteredElsewhere)
	}
	testkit.Check(t, clone.Leave(t.Context()))
	stop()
	if err := original.syncFull(t.Context()); err != nil || !at(original.o.Node.Address)() || statusOf(server, "node-02") != MemberAlive {
		t.Fatalf("the original is affected: %v, %+v", err, d.look(catalog.QueryNode, "node-02").Nodes)
	}

	stopOriginal()
	moved := build(t, cloneOf(t, d, original, "node-02", k))
	start(t, moved)
	testkit.Until(t, "the agent has moved", func() bool {
		_, err := moved.Join([]string{server.gossipAddress()})
		return err == nil && at(moved.o.Node.Address)()
	})
}

// After a restore, gossip never sees the previous address fail.
func TestLeaderMovesNodeToItsGossipAddress(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	o := gossiping(t, d, "node-01", key(t, 16))
	d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "node-01", ID: o.Node.ID, Address: "10.9.9.9"}}, health("node-01", Passing, outputAlive, nil)[0])
	leading(&o, always, "node-01")
	a := build(t, o)
	start(t, a)
	testkit.Until(t, "the agent can sync", func() bool { return a.syncFull(t.Context()) == nil })
	if n := d.look(catalog.QueryNode, "node-01").Nodes[0]; n.Address != o.Node.Address {
		t.Errorf("the catalog has %+v", n)
	}
}

func TestFailedMemberKeepsItsID(t *testing.T) {
	t.Parallel()
	member := func(name, id string, port uint16) serf.Member {
		return serf.Member{Name: name, Port: port, Tags: map[string]string{"id": id}}
	}
	var ids nodeIDs
	ids.update(member("a", "1", 1), false)
	if clone, renamed := member("b", "1", 2), member("b", "1", 1); ids.holder(&clone) != "a" || ids.holder(&renamed) != "" {
		t.Errorf("the holder is %q for a clone, and %q for a renamed agent", ids.holder(&clone), ids.holder(&renamed))
	}
	ids.update(member("a", "2", 1), false)
	if other := member("b", "1", 2); ids.holder(&other) != "" {
		t.Error("a member keeps its previous ID")
	}
	if ids.update(member("a", "2", 1), true); len(ids.byID)+len(ids.byName) != 0 {
		t.Error("a member that has left keeps its ID")
	}
}
