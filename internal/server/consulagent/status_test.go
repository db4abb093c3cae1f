package consulagent_test

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const getStatus = "GET /holdfast/v1/status"

func TestStatusRequiresOperatorRead(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one := aclAgent(t, "one", nil, true)
	one.Start()
	two, client := aclAgent(t, "two", one, true), aclAgent(t, "client", one, false)
	two.Start()
	client.Start()
	inprocess.Settle(one, two)
	other, _ := one.token(t, "other", `agent_prefix "" { policy = "write" } node_prefix "" { policy = "write" } acl = "read"`)
	operator, _ := one.token(t, "operator", `operator = "read"`)
	onlyOperatorSees := func(text string, unknownToken int) {
		t.Helper()
		for _, token := range []string{"unknown", recoveryToken} {
			one.want(t, token, getStatus, unknownToken, "!members")
		}
		one.want(t, "", getStatus, 403, "!members")
		one.want(t, other, getStatus, 403, "operator:read")
		one.await(t, getStatus, text)
		one.want(t, operator, getStatus, 200, text)
	}
	onlyOperatorSees(`"needs":[]`, 401)
	one.want(t, operator, getStatus, 200, "can bypass ACLs") // an insecure setting of the agent
	client.want(t, operator, getStatus, 503, "client agent")
	two.Stop()
	onlyOperatorSees("consul-recovery.md", 503) // only a leader can confirm that a token does not exist
}

func TestStatusBeforeBootstrap(t *testing.T) {
	t.Parallel()
	for _, server := range []*testAgent{{inprocess.NewConsul(t, "open")}, aclAgent(t, "guarded", nil, true)} {
		server.Config.Consul.Bootstrap, server.Config.Consul.Expect = false, 3
		server.Launch()
		server.want(t, rootToken, getStatus, 503, "what it is waiting for")
	}
}

func TestStatusReportsAnotherClusterInTheGossipPool(t *testing.T) {
	t.Parallel()
	one, two := &testAgent{inprocess.NewConsul(t, "one")}, &testAgent{inprocess.NewConsul(t, "two")}
	one.Start()
	two.Start()
	one.want(t, "", "PUT agent/join/"+two.Config.Consul.Gossip, 200, "")
	one.await(t, getStatus, "servers from another cluster")
	two.Stop()
	one.await(t, getStatus, `"needs":[]`)
}
