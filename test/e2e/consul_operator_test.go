package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// raftPeer is a server in the answer of operator/raft/configuration.
type raftPeer struct {
	ID, Node, Address string
	Leader, Voter     bool
}

// awaitPeers waits until agent i knows a leader and exactly the given agents as servers, all with
// a vote. It returns the index of the leader, and the servers by index.
func (c *consulCluster) awaitPeers(i int, servers ...int) (leader int, peers map[int]raftPeer) {
	c.t.Helper()
	c.await(3*time.Minute, fmt.Sprint("the voters with the indexes ", servers), i, "/v1/operator/raft/configuration", func(_ int, body string) bool {
		var raft struct{ Servers []raftPeer }
		if json.Unmarshal([]byte(body), &raft) != nil || len(raft.Servers) != len(servers) {
			return false
		}
		leader, peers = -1, map[int]raftPeer{}
		for _, s := range servers {
			at := slices.IndexFunc(raft.Servers, func(p raftPeer) bool { return p.Voter && p.Address == fmt.Sprint("127.0.0.1:", c.rpc[s]) })
			if at < 0 {
				return false
			}
			if peers[s] = raft.Servers[at]; peers[s].Leader {
				leader = s
			}
		}
		return leader >= 0
	})
	return leader, peers
}

// cli runs a command against agent i until it prints the pattern and fails or succeeds as expected.
// On a busy machine, an election or a late heartbeat may come between any two steps.
func (c *consulCluster) cli(i int, line string, succeeds bool, pattern string) {
	c.t.Helper()
	until(c.t, "consul "+line, func() error {
		out, err := command(c.t, []string{"CONSUL_HTTP_ADDR=" + c.url(i, "")}, strings.Fields("consul "+line)...).CombinedOutput()
		if (err == nil) != succeeds || !regexp.MustCompile(pattern).Match(out) {
			return fmt.Errorf("want %s, got %v:\n%s", pattern, err, out)
		}
		return nil
	})
}

func TestConsulOperator(t *testing.T) {
	t.Parallel()
	const client = 3
	c := newConsulCluster(t, 3, 1)
	leader, peers := c.awaitPeers(client, 0, 1, 2)
	next := (leader + 1) % 3
	until(t, "the chosen server leads", func() error {
		c.cli(client, "operator raft transfer-leader -id "+peers[next].ID, true, `^Success\n$`)
		if now, _ := c.awaitPeers(client, 0, 1, 2); now != next {
			return fmt.Errorf("n%d leads", now+1)
		}
		if _, self := c.ask(next, http.MethodGet, "/v1/agent/self", ""); !contains(`"leader":"true"`, `"state":"Leader"`, `"num_peers":"2"`)(0, self) {
			return fmt.Errorf("the leader says %s", self)
		}
		return nil
	})
	c.cli(client, "info", true, `\tknown_servers = 3\n`)
	c.cli(client, "operator raft list-peers", true, `^Node +ID +Address +State +Voter +RaftProtocol\n(n\d +[-0-9a-f]{36} +127.0.0.1:\d+ +(leader|follower) +true +3\n){3}$`)
	c.cli(client, "operator raft remove-peer -address 127.0.0.1:1", false, `500 \(address "127.0.0.1:1" was not found in the Raft configuration`)

	// The configuration comes from the files, and is then the same on every agent.
	c.cli(client, "operator autopilot get-config", true, `(?s)^CleanupDeadServers = true\n.*MinQuorum = 0\nServerStabilizationTime = 0s\n`)
	c.cli(client, "operator autopilot set-config -min-quorum=3 -last-contact-threshold=2s", true, `^Configuration updated!\n$`)
	c.cli(leader, "operator autopilot get-config", true, `LastContactThreshold = 2s\nMaxTrailingLogs = 250\nMinQuorum = 3\nServerStabilizationTime = 0s\n`)
	until(t, "a write with an old index is refused", func() error {
		if status, body := c.ask(client, http.MethodPut, "/v1/operator/autopilot/configuration?cas=1", "{}"); body != "false" {
			return fmt.Errorf("%d %s", status, body)
		}
		return nil
	})
	c.cli(client, "operator autopilot state", true, `(?s)^Healthy: +true\nFailure Tolerance: +1\n.*Status: +leader\n`)

	// With one server down, the others carry the quorum.
	c.agents[2].kill()
	c.await(time.Minute, "an unhealthy cluster", client, "/v1/operator/autopilot/health", func(status int, body string) bool {
		return status == http.StatusTooManyRequests && strings.Contains(body, `"FailureTolerance":0`)
	})
	c.cli(client, "operator autopilot health", false, `(?m)^n3 .* false +true +false `)
	c.cli(client, "operator raft remove-peer -id "+peers[1].ID, false, `would break quorum`)
	c.cli(client, "operator raft transfer-leader -id "+peers[2].ID, false, `is not responding to the leader`)
	c.cli(client, "operator raft remove-peer -id "+peers[2].ID, true, `^Removed peer with id "`)
	c.awaitPeers(client, 0, 1)

	c.agents[1].kill()
	for _, i := range []int{0, client} {
		c.cli(i, "operator raft list-peers -stale", true, `^Node.*\n(n[12] .* follower +true +3\n){2}$`)
	}
}
