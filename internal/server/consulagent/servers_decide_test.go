package consulagent_test

import (
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// awaitStatus waits until a request without a token gets the given status.
func (r *testAgent) awaitStatus(t *testing.T, request string, status int) {
	t.Helper()
	testkit.Until(t, request+" changes its status", func() bool { return r.as(t, "", request).status == status })
}

// refusesUntil checks that requests without a token fail until done returns true.
func (r *testAgent) refusesUntil(t *testing.T, what string, done func() bool) {
	t.Helper()
	testkit.Until(t, what, func() bool {
		for _, request := range []string{"PUT kv/a 2", "PUT event/fire/x", "GET operator/raft/configuration", "GET agent/self"} {
			if got := r.as(t, "", request); got.status == 200 {
				t.Fatalf("%s succeeded without a token before %s", request, what)
			}
		}
		return done()
	})
}

func TestClientLendsNothingBeforeItReachesAServer(t *testing.T) {
	t.Parallel()
	server := aclAgent(t, "server", nil, true)
	client := aclAgent(t, "client", server, false)
	client.Config.Consul.ACL = config.ConsulACL{Tokens: map[string]string{"agent": rootToken}}
	client.Launch()
	client.want(t, rootToken, `PUT agent/service/register {"Name":"db","Check":{"TTL":"1h","Status":"passing"}}`, 200, "")
	client.want(t, "", `PUT agent/service/register {"Name":"intruder"}`, 200, "")
	for _, request := range []string{
		"PUT agent/service/deregister/db", "PUT agent/check/fail/service:db", "PUT agent/check/deregister/service:db",
		"PUT agent/service/maintenance/db?enable=true", `PUT agent/service/register {"ID":"DB","Name":"other"}`,
		`PUT agent/check/register {"Name":"x","ServiceID":"db","TTL":"1h"}`, "PUT agent/maintenance?enable=false",
		"PUT agent/service/deregister/intruder", `PUT agent/service/register {"Name":"x","Check":{"CheckID":"service:db","TTL":"1h"}}`,
	} {
		client.want(t, "", request, 500, "no server is available to authorize")
		client.want(t, "another", request, 500, "no server is available to authorize")
	}
	server.Start()
	server.await(t, "GET health/service/db?passing", "service:db")
	client.AwaitLog("the catalog refused a change")
	server.want(t, rootToken, "GET catalog/services", 200, "!intruder")
}

func TestClientOfClusterWithoutACLsAcceptsChangesWithoutAServer(t *testing.T) {
	t.Parallel()
	server := aclAgent(t, "server", nil, true)
	client := aclAgent(t, "client", server, false)
	server.Config.Consul.ACL, client.Config.Consul.ACL = config.ConsulACL{}, config.ConsulACL{}
	client.Launch()
	client.want(t, "", `PUT agent/service/register {"Name":"db"}`, 200, "")
	client.want(t, "", "PUT agent/service/deregister/db", 200, "")

	server.Start()
	client.awaitStatus(t, "GET catalog/nodes", 200)
	client.want(t, "unused", `PUT agent/service/register {"Name":"db"}`, 200, "")
	server.Stop()
	client.want(t, "", "PUT agent/service/deregister/db", 200, "")
	client.want(t, "", `PUT agent/service/register {"Name":"web"}`, 200, "")
	client.Stop()
	client.Launch()
	client.want(t, "", "PUT agent/service/maintenance/web?enable=true", 200, "")

	// The servers may have enabled ACLs while the client was stopped.
	client.Stop()
	client.Config.Consul.ACL.Tokens = map[string]string{"agent": rootToken}
	client.Launch()
	client.want(t, "", "PUT agent/service/deregister/web", 500, "no server is available to authorize")
	client.want(t, "", `PUT agent/service/register {"Name":"db"}`, 500, "no server is available to authorize") // its removal is pending
}

func TestServerWithoutACLsAcceptsChangesBeforeItBootstraps(t *testing.T) {
	t.Parallel()
	server := aclAgent(t, "server", aclAgent(t, "absent", nil, true), true)
	server.Config.Consul.ACL = config.ConsulACL{}
	server.Launch()
	server.want(t, "", `PUT agent/service/register {"Name":"db","Check":{"TTL":"1h"}}`, 200, "")
	server.want(t, "", "PUT agent/check/pass/service:db", 200, "")
}

func TestClientWithACLsAsksForThePolicyWithoutARequest(t *testing.T) {
	t.Parallel()
	server := aclAgent(t, "server", nil, true)
	client := aclAgent(t, "client", server, false)
	server.Config.Consul.ACL = config.ConsulACL{}
	server.Start()
	client.Launch()
	client.AwaitLog("ACLs are enabled on this agent but disabled on a server")
}

func TestStartingServerAppliesItsKeyListPolicy(t *testing.T) {
	t.Parallel()
	first := aclAgent(t, "first", nil, true)
	first.Config.Consul.ACL.KeyListPolicy = false
	first.Start()
	first.want(t, rootToken, "PUT kv/app/a 1", 200, "true")
	reader, _ := first.token(t, "reader", `key_prefix "app/" { policy = "read" }`)
	lister, _ := first.token(t, "lister", `key_prefix "app/" { policy = "list" }`)
	first.want(t, rootToken, `PUT operator/autopilot/configuration {"ServerStabilizationTime":"1h","LastContactThreshold":"10s","MaxTrailingLogs":250}`, 200, "")
	second := aclAgent(t, "second", first, true)
	second.Config.Consul.ACL.KeyListPolicy = true
	second.Launch()
	second.await(t, "GET kv/app/a", "app/a")
	for _, request := range []string{"GET kv/app/?keys", "GET kv/app/?recurse&stale"} {
		first.want(t, reader, request, 200, "app/a")
		second.want(t, reader, request, 403, "lacks permission")
		second.want(t, lister, request, 200, "app/a")
	}
	second.want(t, reader, "GET kv/app/a", 200, "app/a")
	first.await(t, "GET operator/raft/configuration", `"Voter":false`)
}

func TestClientWithOnlyTokensLendsNothing(t *testing.T) {
	t.Parallel()
	server := aclAgent(t, "server", nil, true)
	server.Start()
	client := aclAgent(t, "client", server, false)
	client.Config.Consul.ACL = config.ConsulACL{Tokens: map[string]string{"agent": rootToken}}
	client.Start()
	web, _ := server.token(t, "web", `service "web" { policy = "write" }`)
	client.want(t, web, `PUT agent/service/register {"Name":"web","Check":{"AliasService":"db"}}`, 200, "")
	client.want(t, rootToken, `PUT agent/service/register {"Name":"db","Check":{"TTL":"1h"}}`, 200, "")
	client.want(t, rootToken, "PUT agent/check/fail/service:db?note=private", 200, "")
	client.want(t, rootToken, "PUT event/fire/deploy", 200, "")
	client.want(t, web, `PUT agent/service/register {"Name":"payroll"}`, 403, "lacks permission")
	server.await(t, "GET "+admintypes.AdminPrefix+"audit", "payroll")
	for _, request := range []string{
		"PUT event/fire/x", "PUT agent/force-leave/server", "PUT agent/join/" + server.Config.Consul.Gossip, "GET operator/keyring",
		`PUT agent/service/register {"Name":"x"}`, "PUT agent/service/deregister/db", "PUT agent/check/pass/service:db", "PUT agent/maintenance?enable=true",
		`PUT agent/check/register {"Name":"alias","ServiceID":"web","AliasService":"db"}`,
	} {
		client.want(t, "", request, 403, "lacks permission")
		client.want(t, web, request, 403, "lacks permission")
	}
	client.await(t, "GET event/list", "deploy")
	client.want(t, "", "GET event/list", 200, "!deploy")
	client.want(t, "", "GET agent/members", 200, "!server")
	for _, event := range []string{"deploy through agent client", "agent force-leave"} {
		server.await(t, "GET "+admintypes.AdminPrefix+"audit", event)
	}
	client.want(t, rootToken, `PUT agent/service/register {"Name":"reader","Check":{"AliasService":"db"}}`, 200, "")
	server.await(t, "GET health/checks/reader", "private")
	server.await(t, "GET health/checks/web", "could not be found")

	// A refusal is reported, and retried with the same token after a restart.
	const later = "1b7f0a52-3b6e-4d0c-9d55-0a6d1f3c2b11"
	client.want(t, web, `PUT agent/service/register {"ID":"later","Name":"web","Token":"`+later+`"}`, 200, "")
	client.want(t, "", "GET agent/self", 200, `"refused_changes":"1"`)
	client.AwaitLog("the catalog refused a change")
	client.Stop()
	server.want(t, rootToken, `PUT acl/token {"SecretID":"`+later+`","Policies":[{"Name":"web"}]}`, 200, "")
	client.Config.Consul.ACL = config.ConsulACL{}
	client.Start()
	server.await(t, "GET catalog/service/web", "later")

	// Without a server, only known tokens work, and only on this node.
	client.want(t, rootToken, "GET agent/members", 200, "server")
	server.Stop()
	client.want(t, rootToken, "PUT event/fire/x", 500, "")
	client.want(t, rootToken, "PUT agent/service/deregister/db", 200, "")
	client.Stop()
	client.Launch()
	client.want(t, "", "PUT agent/service/deregister/web", 403, "no server is available")
	client.Stop()
	server.Start()
	client.Start()
	server.await(t, "GET catalog/services", `!"db"`)
}

func TestServerWithoutACLBlockEnforcesTheRecord(t *testing.T) {
	t.Parallel()
	first := aclAgent(t, "first", nil, true)
	first.Start()
	first.want(t, rootToken, "PUT kv/a 1", 200, "true")
	second := aclAgent(t, "second", first, true)
	second.Config.Consul.ACL = config.ConsulACL{}
	second.Launch()
	requests := []string{"GET snapshot?stale", "GET " + admintypes.AdminPrefix + "audit", "PUT event/fire/x", "PUT kv/a 2", "GET kv/a?stale"}
	testkit.Until(t, "the second server reports the mismatch", func() bool {
		for _, request := range requests {
			if got := second.as(t, "", request); got.status == 200 {
				t.Fatalf("%s succeeded without a token while the server was joining", request)
			}
		}
		return second.Log.Contains("differ from the cluster's ACL policy")
	})

	inprocess.Settle(first, second)
	for _, request := range append(requests, "PUT agent/leave", "GET kv/?keys") {
		second.want(t, "", request, 403, "")
	}
	second.want(t, rootToken, "GET acl/token/self", 200, "AccessorID")

	first.Stop()
	second.Stop()
	second.Launch()
	second.want(t, "", "GET agent/self", 403, "")

	first.Config.Consul.ACL = config.ConsulACL{}
	first.Start()
	first.awaitStatus(t, "GET kv/a", 200)
	second.awaitStatus(t, "GET kv/a", 200)
}

func TestServerWithoutACLBlockKeepsAnUnrecordedPolicy(t *testing.T) {
	t.Parallel()
	first := aclAgent(t, "first", nil, true)
	enabled := first.Config.Consul.ACL
	first.Config.Consul.ACL = config.ConsulACL{}
	first.Start()
	second := aclAgent(t, "second", first, true)
	second.Config.Consul.ACL = enabled
	second.Launch() // until it votes, it can forward requests only to the server without ACLs
	second.refusesUntil(t, "the second server decides", func() bool { return second.as(t, "", "PUT kv/a 1").status == 403 })
	first.AwaitLog("but ACLs are enabled on second")
	first.want(t, "", "GET agent/self", 200, "acl: this server allows every request, but ACLs are enabled on second")

	third := aclAgent(t, "third", first, true)
	third.Start()
	inprocess.Settle(first, second, third)
	third.awaitStatus(t, "PUT kv/a 1", 403)
	third.Stop()
	third.Config.Consul.ACL = config.ConsulACL{}
	third.Launch()
	third.refusesUntil(t, "the third server reports the mismatch", func() bool { return third.Log.Contains("differ from the cluster's ACL policy") })
	third.want(t, "", "PUT kv/a 1", 403, "")

	second.Stop()
	second.Config.Consul.ACL = config.ConsulACL{}
	second.Start()
	third.awaitStatus(t, "PUT kv/a 1", 200)
}
