package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// lockAndRegister registers the service shop at a member, and returns a session with the default checks.
func lockAndRegister(t *testing.T, m *clustertest.Host) string {
	t.Helper()
	var session struct{ ID string }
	m.Eventually(m.Name+" creates a session", func() error { return m.Call(clustertest.ConsulHTTP, "PUT /v1/session/create", nil, &session) })
	testkit.Check(t, m.Call(clustertest.ConsulHTTP, "PUT /v1/agent/service/register", map[string]any{"Name": "shop", "Port": 80}, nil))
	return session.ID
}

// awaitShop waits until a query for the service shop returns exactly the nodes of some members.
func awaitShop(on *clustertest.Host, query string, members ...*clustertest.Host) {
	on.Eventually(fmt.Sprintf("shop%s is on %v", query, members), func() error {
		var entries []struct{ Node struct{ Node string } }
		err := on.Call(clustertest.ConsulHTTP, "GET /v1/health/service/shop"+query, nil, &entries)
		var got, want []string
		for _, e := range entries {
			got = append(got, e.Node.Node)
		}
		for _, m := range members {
			want = append(want, m.Name)
		}
		if slices.Sort(want); err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("it is on %v", got)
		}
		return err
	})
}

func sessionExists(t *testing.T, on *clustertest.Host, id string) bool {
	t.Helper()
	var found []struct{ ID string }
	testkit.Check(t, on.Call(clustertest.ConsulHTTP, "GET /v1/session/info/"+id+"?consistent", nil, &found))
	return len(found) > 0
}

func TestMembersWithoutGossipHaveHealth(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 3, clustertest.Listen(clustertest.ConsulHTTP))
	c.Settle()
	sessions := map[*clustertest.Host]string{}
	for _, m := range c.Members {
		sessions[m] = lockAndRegister(t, m)
	}
	restarted := c.Leader()
	restarted.Kill()
	restarted.Start()
	c.Settle()

	// The failure takes longer than anything that the restart and the election could cause.
	dead := c.Leader()
	if dead == restarted {
		dead = c.Members[(slices.Index(c.Members, dead)+1)%3]
	}
	dead.Kill()
	others := c.Running()
	awaitShop(restarted, "?passing", others...)
	for m, id := range sessions {
		if got := sessionExists(t, restarted, id); got != (m != dead) {
			t.Errorf("the session of %s exists: %v, want only the session of the dead member %s to end", m, got, dead)
		}
	}

	dead.Start()
	awaitShop(restarted, "?passing", c.Members...)
	_, snapshot, err := restarted.Request(clustertest.ConsulHTTP, "GET /v1/snapshot", "")
	testkit.Check(t, err)
	dead.Kill()
	restarted.Retry("member", "remove", dead.Name)
	awaitShop(restarted, "", others...)

	// A snapshot does not bring back the services of the removed member for long.
	if status, text, err := restarted.Request(clustertest.ConsulHTTP, "PUT /v1/snapshot", snapshot); err != nil || status != 200 {
		t.Fatalf("restoring the snapshot: got %d %s, %v; want 200", status, text, err)
	}
	awaitShop(restarted, "", others...)
}

func TestMemberThatDiesAfterItsFirstRegistrationFails(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 3, clustertest.Listen(clustertest.ConsulHTTP))
	last := c.AddMember()
	last.Eventually("the registration succeeds", func() error {
		return last.Call(clustertest.ConsulHTTP, "PUT /v1/agent/service/register", map[string]any{"Name": "shop"}, nil)
	})
	awaitShop(c.Members[0], "", last)
	last.Kill()
	awaitShop(c.Members[0], "?passing")
}

func TestGossipAndRaftContactShareTheMembers(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, clustertest.Server, 3, clustertest.Listen(clustertest.ConsulHTTP))
	first, second, third := c.Members[0], c.Members[1], c.Members[2]
	withoutGossip := slices.Clone(second.Flags)
	clustertest.Listen(clustertest.Gossip)(first)
	clustertest.Listen(clustertest.Gossip)(second)
	c.Start()
	c.Settle()
	for _, m := range c.Members {
		lockAndRegister(t, m)
	}

	// Gossip has seen the second member fail, and never sees it again.
	second.Kill()
	awaitShop(first, "?passing", first, third)
	second.Flags = withoutGossip
	second.Start()
	awaitShop(first, "?passing", first, second, third)

	// A member that no longer serves discovery has no node.
	testkit.Check(t, third.Stop())
	third.Flags = nil
	third.Start()
	awaitShop(first, "", first, second)
}

func TestMemberDoesNotEvictAnAgentWithItsName(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.ConsulHTTP))
	first := c.Members[0]
	testkit.Check(t, first.Stop())
	clustertest.Listen(clustertest.Gossip)(first)
	first.Start()
	agent := c.NewAgent("web1")
	agent.Start()
	var session struct{ ID string }
	first.Eventually("the agent's node has a session", func() error {
		return first.Call(clustertest.ConsulHTTP, "PUT /v1/session/create", map[string]any{"Node": agent.Name}, &session)
	})
	namesake := c.NewMember()
	namesake.Name = agent.Name
	namesake.Flags = append(namesake.Flags, "--join", strings.TrimSpace(first.Must("token", "create")))
	namesake.Start()

	// The leader has examined the namesake by the time that it has examined a later member.
	lockAndRegister(t, c.AddMember())
	if !sessionExists(t, first, session.ID) {
		t.Error("the agent's session has ended, want the agent to keep its node")
	}
}
