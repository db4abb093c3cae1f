package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// raftPeer is a server in the answer of operator/raft/configuration.
type raftPeer struct {
	ID, Node, Address string
	Leader, Voter     bool
}

// awaitPeers waits until an agent reports a leader and exactly the given servers, all as voters.
func awaitPeers(t *testing.T, agent *clustertest.Host, servers ...*clustertest.Host) (leader *clustertest.Host, peers map[*clustertest.Host]raftPeer) {
	t.Helper()
	check(t, testkit.Poll(t.Context(), 3*time.Minute, func() error { // Autopilot may have to notice a failed server
		var raft struct{ Servers []raftPeer }
		if err := agent.Call(clustertest.ConsulHTTP, "GET /v1/operator/raft/configuration", nil, &raft); err != nil {
			return err
		}
		leader, peers = nil, map[*clustertest.Host]raftPeer{}
		for _, s := range servers {
			if at := slices.IndexFunc(raft.Servers, func(p raftPeer) bool { return p.Voter && p.Address == s.Address(clustertest.Peer) }); at >= 0 {
				peers[s] = raft.Servers[at]
			}
			if peers[s].Leader {
				leader = s
			}
		}
		if leader == nil || len(peers) != len(servers) || len(raft.Servers) != len(servers) {
			return fmt.Errorf("got the servers %+v, want a leader and the voters %v", raft.Servers, servers)
		}
		return nil
	}))
	return leader, peers
}

// consulPrints runs a command against an agent until it prints the pattern and fails or succeeds as expected.
// On a busy machine, an election or a late heartbeat may come between any two steps.
func consulPrints(t *testing.T, h *clustertest.Host, line string, succeeds bool, pattern string) {
	t.Helper()
	testkit.Eventually(t, "consul "+line, func() error {
		out, err := h.Command(strings.Fields("consul " + line)...).CombinedOutput()
		if (err == nil) != succeeds || !regexp.MustCompile(pattern).Match(out) {
			return fmt.Errorf("want %s, got %v:\n%s", pattern, err, out)
		}
		return nil
	})
}

func TestConsulOperatorCommandsPreserveQuorum(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Consul, 3)
	client := c.NewAgent("client")
	client.Start()
	leader, peers := awaitPeers(t, client, c.Members...)
	next := c.Members[(slices.Index(c.Members, leader)+1)%3]
	testkit.Eventually(t, "the chosen server leads", func() error {
		consulPrints(t, client, "operator raft transfer-leader -id "+peers[next].ID, true, `^Success\n$`)
		if now, _ := awaitPeers(t, client, c.Members...); now != next {
			return fmt.Errorf("the leader is %s, want %s", now, next)
		}
		if status, self, _ := next.Request(clustertest.ConsulHTTP, "GET /v1/agent/self", ""); !contains(`"leader":"true"`, `"state":"Leader"`, `"num_peers":"2"`)(status, self) {
			return fmt.Errorf("got %s, want the statistics of a leader with two peers", self)
		}
		return nil
	})
	consulPrints(t, client, "info", true, `\tknown_servers = 3\n`)
	consulPrints(t, client, "operator raft list-peers", true, `^Node +ID +Address +State +Voter +RaftProtocol\n(m\d +[-0-9a-f]{36} +127.0.0.1:\d+ +(leader|follower) +true +3\n){3}$`)
	consulPrints(t, client, "operator raft remove-peer -address 127.0.0.1:1", false, `500 \(address "127.0.0.1:1" was not found in the Raft configuration`)

	// The configuration comes from the files, and is then the same on every agent.
	consulPrints(t, client, "operator autopilot get-config", true, `(?s)^CleanupDeadServers = true\n.*MinQuorum = 0\nServerStabilizationTime = 0s\n`)
	consulPrints(t, client, "operator autopilot set-config -min-quorum=3 -last-contact-threshold=2s", true, `^Configuration updated!\n$`)
	consulPrints(t, leader, "operator autopilot get-config", true, `LastContactThreshold = 2s\nMaxTrailingLogs = 250\nMinQuorum = 3\nServerStabilizationTime = 0s\n`)
	testkit.Eventually(t, "a write with an old index is refused", func() error {
		if status, body, err := client.Request(clustertest.ConsulHTTP, "PUT /v1/operator/autopilot/configuration?cas=1", "{}"); body != "false" {
			return fmt.Errorf("got %d %s (%v), want false", status, body, err)
		}
		return nil
	})
	consulPrints(t, client, "operator autopilot state", true, `(?s)^Healthy: +true\nFailure Tolerance: +1\n.*Status: +leader\n`)

	// With one server down, the others carry the quorum.
	c.Members[2].Kill()
	awaitResponse(t, client, "/v1/operator/autopilot/health", func(status int, body string) bool {
		return status == http.StatusTooManyRequests && strings.Contains(body, `"FailureTolerance":0`)
	})
	consulPrints(t, client, "operator autopilot health", false, `(?m)^m2 .* false +true +false `)
	consulPrints(t, client, "operator raft remove-peer -id "+peers[c.Members[1]].ID, false, `would break quorum`)
	consulPrints(t, client, "operator raft transfer-leader -id "+peers[c.Members[2]].ID, false, `is not responding to the leader`)
	consulPrints(t, client, "operator raft remove-peer -id "+peers[c.Members[2]].ID, true, `^Removed peer with id "`)
	awaitPeers(t, client, c.Members[:2]...)

	c.Members[1].Kill()
	for _, h := range []*clustertest.Host{c.Members[0], client} {
		consulPrints(t, h, "operator raft list-peers -stale", true, `^Node.*\n(m[01] .* follower +true +3\n){2}$`)
	}
}
