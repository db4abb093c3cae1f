package node_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestNodeWithoutAgentFailsAlthoughLeaderDoesNotGossip(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for name, followerGossips := range map[string]bool{"no gossip": false, "a follower gossips": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var clock inprocess.Clock
			leader, follower := inprocess.NewServer(t, "leader"), inprocess.NewServer(t, "follower")
			leader.Env.Now, follower.Env.Now = clock.Now, clock.Now
			leader.Config.Listen.Consul = config.MustURLs("https://" + inprocess.Address(t))
			judge := leader
			if followerGossips {
				follower.Config.Listen.Gossip = inprocess.Address(t)
				judge = follower
			}
			inprocess.FormCluster(leader, follower)
			leader.AwaitLog("serving discovery")
			checks := func(state string) string {
				_, body := leader.Request(leader.ClientTLS(), http.MethodGet, leader.Config.Listen.Consul[0].String()+"/v1/health/state/"+state, "")
				return string(body)
			}
			testkit.Until(t, "the members are healthy", func() bool {
				passing := checks("passing")
				return strings.Contains(passing, `"leader"`) && strings.Contains(passing, `"follower"`) == followerGossips
			})

			leader.ConsulRequest(http.MethodPut, "/v1/catalog/register", `{"Node":"dead","Address":"192.0.2.1","Check":{"CheckID":"serfHealth","Name":"x","Status":"passing"}}`)
			leader.ConsulRequest(http.MethodPut, "/v1/catalog/register", `{"Node":"external","Address":"192.0.2.2","Check":{"Name":"ping","Status":"passing"}}`)
			testkit.Until(t, "the node without an agent fails", func() bool {
				clock.Advance(time.Second)
				return strings.Contains(checks("critical"), `"dead"`)
			})

			judge.AwaitLog("a node's agent is missing")
			if critical := checks("critical"); strings.Count(critical, `"Node"`) != 1 {
				t.Errorf("other checks have failed too: %s", critical)
			}
		})
	}
}
