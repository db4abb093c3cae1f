package agent

import (
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// strayLab sweeps a catalog as a server does that knows none of its nodes.
type strayLab struct {
	*directory
	strays Strays
	now    time.Time

	inContact map[string]bool
}

func newStrayLab(t *testing.T) *strayLab {
	l := &strayLab{directory: openDirectory(t), now: time.Unix(1e9, 0)}
	l.strays = Strays{Directory: l.directory, Log: slog.New(slog.DiscardHandler), Now: func() time.Time { return l.now }}
	return l
}

func (l *strayLab) restore() {
	l.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "dead", Address: "10.0.0.1"}}, health("dead", Passing, outputAlive, nil)[0])
}

// run lets time pass, and sweeps whenever a sweep is due.
func (l *strayLab) run(d time.Duration, inCharge bool) {
	for range d / time.Second {
		if l.strays.Due() {
			view := Sweep{InCharge: inCharge, InContact: l.inContact, Maintained: func(*catalog.Node) bool { return false }}
			testkit.Check(l.t, l.strays.Sweep(l.t.Context(), view))
		}
		l.now = l.now.Add(time.Second)
	}
}

func (l *strayLab) want(status string) {
	l.t.Helper()
	if c := l.check("dead", SerfHealth); c == nil || c.Status != status {
		l.t.Fatalf("the check is %+v, want %s", c, status)
	}
}

func TestRestoredNodeFailsWithinAMinute(t *testing.T) {
	t.Parallel()
	l := newStrayLab(t)
	l.run(time.Second, true)

	l.restore()
	l.run(50*time.Second, true)
	l.want(Passing)
	l.run(10*time.Second, true)
	l.want(Critical)

	l.run(strayDeregisterAfter-50*time.Second, true)
	if nodes := l.look(catalog.QueryNodes, "").Nodes; len(nodes) > 0 {
		t.Errorf("the catalog still has %+v", nodes)
	}
}

func TestNodeFailsOnlyAfterItsAgentStopsCalling(t *testing.T) {
	t.Parallel()
	l := newStrayLab(t)
	l.restore()

	l.inContact = map[string]bool{"dead": true}
	l.run(strayDeregisterAfter+time.Minute, true)
	l.want(Passing)

	l.inContact = nil
	l.run(time.Minute, true)
	l.want(Critical)

	// Without gossip, an agent that returns gets rid of the check only by registering again.
	l.inContact = map[string]bool{"dead": true}
	l.run(strayDeregisterAfter, true)
	if nodes := l.look(catalog.QueryNodes, "").Nodes; len(nodes) > 0 {
		t.Errorf("the catalog still has %+v", nodes)
	}
}

func TestNewLeaderContinuesTheCount(t *testing.T) {
	t.Parallel()
	l := newStrayLab(t)
	l.restore()

	l.run(time.Minute, false)
	l.want(Passing)

	l.run(sweepEvery, true)
	l.want(Critical)
}

func TestNewLeaderWaitsForNodeThatItsPredecessorKnew(t *testing.T) {
	t.Parallel()
	l := newStrayLab(t)
	l.restore()
	l.run(strayDeregisterAfter+time.Minute, false)

	l.run(50*time.Second, true)
	l.want(Passing)
	l.run(10*time.Second, true)
	l.want(Critical)
}

func TestDeputyLeavesHealthOfServersToLeader(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	var members []serf.Member
	for _, name := range []string{"server", "client"} {
		d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: name, Address: "10.0.0.1"}}, ContactHealth(name, false, nil)[0])
		members = append(members, serf.Member{Name: name, Addr: net.IPv4(10, 0, 0, 1), Status: serf.StatusAlive})
	}
	r := &reconciler{g: &gossip{a: build(t, options(t, d, "node-01"))}, deputy: true}

	testkit.Check(t, r.members(t.Context(), members, map[string]bool{"server": true}))

	for name, want := range map[string]string{"server": Critical, "client": Passing} {
		if got := d.check(name, SerfHealth).Status; got != want {
			t.Errorf("%s is %s, want %s", name, got, want)
		}
	}
}
