package agent

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// leading makes options of an agent whose server leads while lead says so.
func leading(o *Options, lead func() bool, raft ...string) {
	o.Server, o.IsLeader = true, lead
	o.RaftMembers = func(context.Context) ([]string, error) { return raft, nil }
	o.Gossip.Tags["role"], o.Gossip.Tags["port"], o.Gossip.Tags["build"] = "consul", "8300", "1.22.0:abc"
}

func always() bool { return true }

func TestReconcile(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	k := key(t, 32)
	o := gossiping(t, d, "node-01", k)
	leading(&o, always, "node-01", "node-02")
	a := build(t, o)
	start(t, a)
	o = gossiping(t, d, "node-02", k)
	leading(&o, func() bool { return false }) // a server that follows
	b := build(t, o)
	stopB := start(t, b)
	c := build(t, gossiping(t, d, "node-03", k))
	stopC := start(t, c)
	o = gossiping(t, d, "node-04", k)
	o.Gossip.Tags["role"], o.Gossip.Tags["port"] = "consul", "8300" // it only says that it is a server
	e := build(t, o)
	start(t, e)
	for _, x := range []*Agent{b, c, e} {
		joined(t, x, a)
	}
	health := func(node, status, output string) func() bool {
		return func() bool {
			c := d.check(node, SerfHealth)
			return c != nil && c.Status == status && c.Output == output && c.Name == "Serf Health Status"
		}
	}
	for _, node := range []string{"node-01", "node-02", "node-03", "node-04"} {
		testkit.Until(t, node+" is healthy in the catalog", health(node, Passing, "Agent alive and reachable"))
		if n := d.look(catalog.QueryNode, node).Nodes[0]; n.Address != "127.0.0.1" || n.ID == "" {
			t.Errorf("%+v", n)
		}
	}
	testkit.Until(t, "the servers are the service consul", func() bool {
		s := d.service("node-02", ConsulService)
		return d.service("node-01", ConsulService) != nil && s != nil && s.Port == 8300 && s.Meta["version"] == "1.22.0"
	})
	if d.service("node-03", ConsulService) != nil || d.service("node-04", ConsulService) != nil {
		t.Error("who has no vote is a server in the catalog")
	}

	stopC()
	testkit.Until(t, "a silent agent is critical", health("node-03", Critical, "Agent not live or unreachable"))
	if err := a.ForceLeave("node-03", false); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "an agent that left is deregistered", func() bool { return len(d.look(catalog.QueryNode, "node-03").Nodes) == 0 })

	if err := b.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "a server that left the gossip but votes is critical", health("node-02", Critical, "Agent not live or unreachable"))
	if d.service("node-02", ConsulService) == nil {
		t.Error("its services are gone")
	}
	stopB()
}

// TestOnlyTheLeaderReconciles, and it begins when it becomes one.
func TestOnlyTheLeaderReconciles(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	var mu sync.Mutex
	leads, asked := false, 0
	o := gossiping(t, d, "node-01", nil)
	leading(&o, func() bool { mu.Lock(); defer mu.Unlock(); asked++; return leads }, "node-01")
	a := build(t, o)
	start(t, a)
	testkit.Until(t, "it looked several times", func() bool { mu.Lock(); defer mu.Unlock(); return asked > 3 })
	if d.check("node-01", SerfHealth) != nil {
		t.Error("an agent that does not lead wrote what is the leader's")
	}
	mu.Lock()
	leads = true
	mu.Unlock()
	testkit.Until(t, "the new leader reconciles", func() bool { return d.check("node-01", SerfHealth) != nil })
}

// TestComplaintOnce: a catalog that takes nothing for a while, as one without space, is in the log once, and so is its end.
func TestComplaintOnce(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	var mu sync.Mutex
	var log strings.Builder
	count := func(text string) int { mu.Lock(); defer mu.Unlock(); return strings.Count(log.String(), text) }
	down, refused := true, 0
	o := gossiping(t, full{d, func() error {
		mu.Lock()
		defer mu.Unlock()
		if refused++; down {
			return errDown
		}
		return nil
	}}, "node-01", nil)
	var looks atomic.Int64 // every look at the clock is a minute later: each attempt is due at once
	o.Now = func() time.Time { return time.Unix(0, 0).Add(time.Duration(looks.Add(1)) * time.Minute) }
	o.Log = slog.New(slog.NewTextHandler(writer(func(p []byte) (int, error) { mu.Lock(); defer mu.Unlock(); return log.Write(p) }), nil))
	leading(&o, always, "node-01")
	start(t, build(t, o))
	const failing, over = "failed to reconcile gossip members with the catalog", "resumed reconciling gossip members with the catalog"
	testkit.Until(t, "it tried several times", func() bool { mu.Lock(); defer mu.Unlock(); return refused > 6 })
	if n := count(failing); n != 1 || count(errDown.Error()) == 0 || count(over) != 0 {
		t.Errorf("it is in the log %d times, want once with its cause", n)
	}
	mu.Lock()
	down = false
	mu.Unlock()
	testkit.Until(t, "the end is in the log", func() bool { return count(over) > 0 })
	mu.Lock()
	seen := refused
	mu.Unlock()
	d.do(catalog.Op{Verb: catalog.NodeDelete, Node: &catalog.Node{Name: "node-01"}})
	testkit.Until(t, "it went on", func() bool { mu.Lock(); defer mu.Unlock(); return refused > seen })
	if count(failing) != 1 || count(over) != 1 {
		t.Errorf("said %d and %d times", count(failing), count(over))
	}
}

// full is a catalog that reads and does not always write.
type full struct {
	Directory
	write func() error
}

func (f full) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	if err := f.write(); err != nil {
		return catalog.Outcome{}, err
	}
	return f.Directory.Discover(ctx, who, ops)
}

// TestReap: a node that gossip does not know is critical soon and goes after a while, unless it votes or was never gossip's.
func TestReap(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	d := openDirectory(t)
	synctest.Test(t, func(t *testing.T) {
		for _, node := range []string{"stray", "voter", "known", "back"} {
			d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: node, Address: "10.0.0.1"}},
				catalog.Op{Verb: catalog.CheckSet, Check: &catalog.Check{Node: node, ID: SerfHealth, Name: "x", Status: Passing}})
		}
		d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "external", Address: "10.0.0.1"}},
			catalog.Op{Verb: catalog.CheckSet, Check: &catalog.Check{Node: "external", ID: "ping", Name: "x", Status: Passing}})
		a := build(t, options(t, d, "node-01"))
		r := &reconciler{g: &gossip{a: a}, inCharge: true}
		r.begin()
		members := []serf.Member{{Name: "known"}}
		look := func(members ...serf.Member) {
			t.Helper()
			if err := r.reap(t.Context(), members, map[string]bool{"voter": true}); err != nil {
				t.Fatal(err)
			}
		}
		look(members...)
		pass(strayCriticalAfter - time.Second)
		look(members...)
		if c := d.check("stray", SerfHealth); c.Status != Passing {
			t.Error("a node is critical before the others can have found each other")
		}
		pass(time.Second)
		look(members...)
		for node, want := range map[string]string{"stray": Critical, "voter": Critical, "known": Passing} {
			if c := d.check(node, SerfHealth); c.Status != want {
				t.Errorf("%s is %s after a minute, want %s", node, c.Status, want)
			}
		}
		if c := d.check("external", "ping"); c.Status != Passing || d.check("external", SerfHealth) != nil {
			t.Error("a node that was never gossip's was judged by it")
		}
		pass(8 * time.Minute)
		look(append(members, serf.Member{Name: "back"})...)
		if len(d.look(catalog.QueryNodes, "").Nodes) != 5 {
			t.Error("a node went before its time")
		}
		pass(2 * time.Minute)
		look(members...)
		var names []string
		for _, n := range d.look(catalog.QueryNodes, "").Nodes {
			names = append(names, n.Name)
		}
		if len(names) != 4 || len(d.look(catalog.QueryNode, "stray").Nodes) != 0 {
			t.Errorf("left: %v", names)
		}
	})
}

// TestOneRefusedMember: a member that the catalog does not take does not keep the others out.
func TestOneRefusedMember(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	d.refuse = func(op *catalog.Op) string {
		if op.Node != nil && op.Node.Name == "bad" {
			return "Node name bad is reserved"
		}
		return ""
	}
	a := build(t, options(t, d, "node-01"))
	r := &reconciler{g: &gossip{a: a}}
	members := []serf.Member{{Name: "bad", Status: serf.StatusAlive}, {Name: "good", Status: serf.StatusAlive}}
	if err := r.members(t.Context(), members, nil); err != nil {
		t.Fatal(err)
	}
	if d.check("good", SerfHealth) == nil || d.check("bad", SerfHealth) != nil {
		t.Errorf("%+v", d.look(catalog.QueryNodes, ""))
	}
	before := d.written()
	if err := r.members(t.Context(), members[1:], nil); err != nil || d.written() != 0 || before == 0 {
		t.Errorf("reconciling again wrote: %v", err)
	}
	d.down = true
	if err := r.members(t.Context(), members, nil); err == nil {
		t.Error("no catalog, no error")
	}
}

// TestAnAgentWithoutItsDataComesBack: its new id takes the name over from the one that is gone, whose sessions end. One that
// only claims the name of a node that lives elsewhere does not.
func TestAnAgentWithoutItsDataComesBack(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		status, address string
		taken           bool
	}{
		"after it was seen failing": {Critical, "10.0.0.2", true},
		"before anybody noticed":    {Passing, "10.0.0.1", true},
		"another one":               {Passing, "10.0.0.2", false},
	} {
		d := openDirectory(t)
		d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "n", ID: "old", Address: "10.0.0.1"}},
			catalog.Op{Verb: catalog.CheckSet, Check: &catalog.Check{Node: "n", ID: SerfHealth, Name: serfHealthName, Status: Passing, Output: outputAlive}},
			catalog.Op{Verb: catalog.SessionCreate, Session: &catalog.Session{ID: "s", Node: "n", NodeChecks: []string{SerfHealth}}},
			catalog.Op{Verb: catalog.CheckSet, Check: &catalog.Check{Node: "n", ID: SerfHealth, Name: serfHealthName, Status: test.status, Output: outputAlive}})
		r := &reconciler{g: &gossip{a: build(t, options(t, d, "node-01"))}}
		member := serf.Member{Name: "n", Status: serf.StatusAlive, Addr: net.ParseIP(test.address), Tags: map[string]string{"id": "new"}}
		if err := r.members(t.Context(), []serf.Member{member}, nil); err != nil {
			t.Fatal(err)
		}
		n := d.look(catalog.QueryNode, "n").Nodes[0]
		if (n.ID == "new" && n.Address == test.address) != test.taken {
			t.Errorf("%s: the catalog has %+v", name, n)
		}
		if left := len(d.look(catalog.QueryNodeSessions, "n").Sessions); (left == 0) != test.taken {
			t.Errorf("%s: %d sessions are left", name, left)
		}
		if c := d.check("n", SerfHealth); c.Status != Passing {
			t.Errorf("%s: the node is %s", name, c.Status)
		}
	}
}
