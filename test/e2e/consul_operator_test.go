package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

func TestConsulOperatorCommandsPreserveQuorum(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Consul, 3)
	client := c.NewAgent("client")
	client.Start()
	leader, peers := fixture.AwaitPeers(t, client, c.Members...)
	next := c.Members[(slices.Index(c.Members, leader)+1)%3]
	testkit.Eventually(t, "the chosen server leads", func() error {
		fixture.ConsulPrints(t, client, "operator raft transfer-leader -id "+peers[next].ID, true, `^Success\n$`)
		if now, _ := fixture.AwaitPeers(t, client, c.Members...); now != next {
			return fmt.Errorf("the leader is %s, want %s", now, next)
		}
		if status, self, _ := next.Request(clustertest.ConsulHTTP, "GET /v1/agent/self", ""); !fixture.ResponseWith(`"leader":"true"`, `"state":"Leader"`, `"num_peers":"2"`)(status, self) {
			return fmt.Errorf("got %s, want the statistics of a leader with two peers", self)
		}
		return nil
	})
	fixture.ConsulPrints(t, client, "info", true, `\tknown_servers = 3\n`)
	fixture.ConsulPrints(t, client, "operator raft list-peers", true, `^Node +ID +Address +State +Voter +RaftProtocol\n(m\d +[-0-9a-f]{36} +127.0.0.1:\d+ +(leader|follower) +true +3\n){3}$`)
	fixture.ConsulPrints(t, client, "operator raft remove-peer -address 127.0.0.1:1", false, `500 \(address "127.0.0.1:1" was not found in the Raft configuration`)

	// The configuration comes from the files, and is then the same on every agent.
	fixture.ConsulPrints(t, client, "operator autopilot get-config", true, `(?s)^CleanupDeadServers = true\n.*MinQuorum = 0\nServerStabilizationTime = 0s\n`)
	fixture.ConsulPrints(t, client, "operator autopilot set-config -min-quorum=3 -last-contact-threshold=2s", true, `^Configuration updated!\n$`)
	fixture.ConsulPrints(t, leader, "operator autopilot get-config", true, `LastContactThreshold = 2s\nMaxTrailingLogs = 250\nMinQuorum = 3\nServerStabilizationTime = 0s\n`)
	testkit.Eventually(t, "a write with an old index is refused", func() error {
		if status, body, err := client.Request(clustertest.ConsulHTTP, "PUT /v1/operator/autopilot/configuration?cas=1", "{}"); body != "false" {
			return fmt.Errorf("got %d %s (%v), want false", status, body, err)
		}
		return nil
	})
	fixture.ConsulPrints(t, client, "operator autopilot state", true, `(?s)^Healthy: +true\nFailure Tolerance: +1\n.*Status: +leader\n`)

	// With one server down, the others carry the quorum.
	c.Members[2].Kill()
	fixture.AwaitResponse(t, client, "/v1/operator/autopilot/health", func(status int, body string) bool {
		return status == http.StatusTooManyRequests && strings.Contains(body, `"FailureTolerance":0`)
	})
	fixture.ConsulPrints(t, client, "operator autopilot health", false, `(?m)^m2 .* false +true +false `)
	fixture.ConsulPrints(t, client, "operator raft remove-peer -id "+peers[c.Members[1]].ID, false, `would break quorum`)
	fixture.ConsulPrints(t, client, "operator raft transfer-leader -id "+peers[c.Members[2]].ID, false, `is not responding to the leader`)
	fixture.ConsulPrints(t, client, "operator raft remove-peer -id "+peers[c.Members[2]].ID, true, `^Removed peer with id "`)
	fixture.AwaitPeers(t, client, c.Members[:2]...)

	c.Members[1].Kill()
	for _, h := range []*clustertest.Host{c.Members[0], client} {
		fixture.ConsulPrints(t, h, "operator raft list-peers -stale", true, `^Node.*\n(m[01] .* follower +true +3\n){2}$`)
	}
}
