package consulagent_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// httpClient keeps no connections, because an agent can restart before a pool notices that it stopped.
var httpClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

const rootToken, recoveryToken = "HUSH-root", "HUSH-recovery"

// aclAgent returns an agent with ACLs. It is the first server if first is nil.
func aclAgent(t *testing.T, name string, first *testAgent, server bool) *testAgent {
	m := inprocess.NewConsul(t, name)
	c := m.Config
	c.Consul.ACL = config.ConsulACL{Enabled: true, DefaultPolicy: "allow", PersistTokens: true, Tokens: map[string]string{"agent_recovery": recoveryToken}}
	if c.Consul.Server = server; server {
		c.Consul.ACL.DefaultPolicy, c.Consul.ACL.InitialManagement, c.Consul.ACL.KeyListPolicy = "deny", rootToken, true
	}
	if first != nil {
		c.Consul.Bootstrap, c.Consul.Retry = false, []string{first.Config.Consul.Gossip}
	}
	return &testAgent{m}
}

type reply struct {
	status int
	body   string
	header http.Header
}

// as sends a request, given as "METHOD path body", with a token.
func (r *testAgent) as(t *testing.T, token, request string) reply {
	t.Helper()
	parts := append(strings.SplitN(request, " ", 3), "")
	if !strings.HasPrefix(parts[1], "/") {
		parts[1] = "/v1/" + parts[1]
	}
	req, err := http.NewRequestWithContext(t.Context(), parts[0], r.Config.Consul.HTTP[0]+parts[1], strings.NewReader(parts[2]))
	if err != nil {
		return reply{body: err.Error()}
	}
	if strings.HasPrefix(token, "Bearer ") {
		req.Header.Set("Authorization", token)
	} else if token != "" {
		req.Header.Set("X-Consul-Token", token)
	}
	resp, err := httpClient.Do(req)
	if err != nil {
		return reply{body: err.Error()}
	}
	defer resp.Body.Close()
	data, _ := io.ReadAll(resp.Body) // a truncated body fails the caller's comparison
	return reply{resp.StatusCode, string(data), resp.Header}
}

// want checks the status of a response, and that its body contains text. If text begins with "!",
// the body must not contain the rest.
func (r *testAgent) want(t *testing.T, token, request string, status int, text string) reply {
	t.Helper()
	got := r.as(t, token, request)
	if rest, absent := strings.CutPrefix(text, "!"); got.status != status || strings.Contains(got.body, rest) == absent {
		t.Errorf("%s: %s with %q: %d %.300s; want %d with %q", r.Config.Name, request, token, got.status, got.body, status, text)
	}
	return got
}

// await waits until the management token's response has the given property; see want.
func (r *testAgent) await(t *testing.T, request, text string) {
	t.Helper()
	rest, absent := strings.CutPrefix(text, "!")
	testkit.Until(t, request+" shows "+text, func() bool {
		got := r.as(t, rootToken, request)
		return got.status == 200 && strings.Contains(got.body, rest) != absent
	})

}

// token creates a token with the given rules.
func (r *testAgent) token(t *testing.T, name, rules string) (secret, accessor string) {
	t.Helper()
	r.want(t, rootToken, fmt.Sprintf(`PUT acl/policy {"Name":%q,"Rules":%q}`, name, rules), 200, "")
	var token struct{ SecretID, AccessorID string }
	check(t, json.Unmarshal([]byte(r.want(t, rootToken, fmt.Sprintf(`PUT acl/token {"Policies":[{"Name":%q}]}`, name), 200, "").body), &token))
	return token.SecretID, token.AccessorID
}

func TestACLs(t *testing.T) {
	t.Parallel()
	server := aclAgent(t, "server", nil, true)
	server.Start()
	server.want(t, rootToken, "GET kv/?keys", 200, "[]") // right after the election
	server.want(t, rootToken, "PUT kv/app/a 1", 200, "true")
	server.want(t, "", "PUT acl/bootstrap", 403, "no longer allowed")
	client := aclAgent(t, "client", server, false)
	client.Config.Consul.DNS = []string{inprocess.Address(t)}
	client.Config.Consul.Services = []json.RawMessage{[]byte(`{"Name":"blocked"}`)}
	client.Start()
	open := aclAgent(t, "open", server, false)
	open.Config.Consul.ACL = config.ConsulACL{}
	open.Start()

	t.Run("stored data", func(t *testing.T) { testStoredData(t, server, client, open) })
	t.Run("no token", func(t *testing.T) { testNoToken(t, server, client) })
	t.Run("services", func(t *testing.T) { testServices(t, server, client) })
	t.Run("revocation", func(t *testing.T) { testRevocation(t, server, client) })

	old, id := server.token(t, "rotated", `service "rotated" { policy = "write" }`)
	client.want(t, old, `PUT agent/service/register {"Name":"rotated","Check":{"TTL":"1h","Status":"passing"}}`, 200, "")
	server.want(t, rootToken, "DELETE acl/token/"+id, 200, "true")
	client.want(t, rootToken, "PUT agent/check/fail/service:rotated", 200, "")
	server.await(t, "GET health/checks/rotated", "critical")
	server.want(t, rootToken, `PUT catalog/register {"Token":"x","Node":"external","Address":"192.0.2.1"}`, 200, "true")
	server.want(t, "", `PUT catalog/deregister {"Token":"`+rootToken+`","Node":"external"}`, 403, "anonymous token")

	web, _ := server.token(t, "beat", `service "beat" { policy = "write" }`)
	client.want(t, web, `PUT agent/service/register {"Name":"beat","Check":{"TTL":"1h"}}`, 200, "")
	client.want(t, rootToken, `PUT agent/token/default {"Token":"HUSH-unknown"}`, 200, "")
	client.Stop()
	logs := client.Log.String()
	client.Start()
	client.want(t, "", "GET kv/app/a", 403, "ACL not found (the request has no token, so the agent's token acl.tokens.default was used)")
	client.want(t, web, "PUT agent/check/update/service:beat {\"Status\":\"passing\",\"Output\":\"restarted\"}", 200, "")
	server.await(t, "GET health/checks/beat", "restarted")

	server.Stop()
	client.want(t, web, "PUT agent/check/pass/service:beat", 200, "")
	client.want(t, "HUSH-uncached", "GET agent/self", 403, "!ACL not found")
	client.want(t, recoveryToken, `PUT agent/token/default {"Token":""}`, 200, "")
	client.want(t, recoveryToken, `PUT agent/service/register {"Name":"x"}`, 403, "service:write")
	if logs += server.Log.String() + client.Log.String(); strings.Contains(logs, "HUSH") || strings.Contains(logs, web) {
		t.Errorf("a secret is in a log:\n%s", logs)
	}
}

// testStoredData: the server's rules apply through every agent, even one without ACL settings.
func testStoredData(t *testing.T, agents ...*testAgent) {
	const filtered = "X-Consul-Results-Filtered-By-ACLs"
	app, id := agents[1].token(t, "app", `key_prefix "app/" { policy = "write" } key "app/secret" { policy = "deny" } key_prefix "ro/" { policy = "read" }`)
	agents[0].want(t, rootToken, "PUT kv/app/secret 1", 200, "true")
	for _, r := range agents {
		r.want(t, "", "GET kv/app/a", 403, "anonymous token lacks permission 'key:read'")
		r.want(t, "HUSH-unknown", "GET kv/app/a", 403, "ACL not found")
		r.want(t, "Bearer "+app, "PUT kv/app/a 2", 200, "true")
		r.want(t, rootToken, "PUT kv/other?token="+app, 403, `Permission denied: token with AccessorID '`+id+`' lacks permission 'key:write' on "other"`)
		r.want(t, app, "GET kv/ro/?keys", 403, "key:list")
		r.want(t, app, `PUT txn [{"KV":{"Verb":"set","Key":"app/b"}},{"KV":{"Verb":"get","Key":"other"}}]`, 409, `"OpIndex":1`)
		if got := r.want(t, app, "GET kv/app/?keys", 200, "!secret"); got.header.Get(filtered) != "true" || got.body != `["app/a"]` {
			t.Errorf("%s: a filtered list: %s %v", r.Config.Name, got.body, got.header)
		}
		if got := r.want(t, "", "GET catalog/nodes", 200, "[]"); got.header.Get(filtered) != "" {
			t.Errorf("%s: the anonymous token learns of hidden nodes", r.Config.Name)
		}
		r.want(t, "HUSH-unknown", "GET status/leader", 200, ":")
		for _, request := range []string{"GET snapshot", "PUT snapshot x", "GET operator/raft/configuration", "DELETE operator/raft/peer?id=x", "PUT operator/autopilot/configuration {}"} {
			r.want(t, app, request, 403, "lacks permission")
		}
		r.want(t, rootToken, "GET snapshot", 200, "")
		r.want(t, rootToken, "GET operator/raft/configuration", 200, "server")
		r.AwaitLog("missing-permission=key:read")
	}
	agents[2].want(t, rootToken, "GET acl/tokens", 401, "ACL support disabled")
	upgrade := "GET " + admintypes.AdminPrefix + "upgrade"
	agents[0].want(t, "", upgrade, 403, "")
	agents[0].want(t, app, upgrade, 403, "")
	agents[0].want(t, rootToken, upgrade, 200, "")
}

func testNoToken(t *testing.T, agents ...*testAgent) {
	for _, r := range agents {
		r.want(t, rootToken, `PUT agent/check/register {"Name":"disk","TTL":"1h"}`, 200, "")
		r.want(t, rootToken, "PUT event/fire/deploy", 200, "")
		r.await(t, "GET event/list", "deploy")
		for request, permission := range map[string]string{
			"GET agent/self": "agent:read", "GET agent/metrics": "agent:read", "PUT agent/leave": "agent:write", "PUT agent/reload": "agent:write",
			"PUT agent/join/" + r.Config.Consul.Gossip: "agent:write", "PUT agent/token/default {}": "agent:write", "PUT agent/force-leave/x": "operator:write",
			"PUT agent/maintenance?enable=true": "node:write", "PUT agent/check/pass/disk": "node:write", "PUT agent/check/deregister/disk": "node:write",
			`PUT agent/check/register {"Name":"c","TTL":"1h"}`: "node:write", `PUT agent/service/register {"Name":"x"}`: "service:write",
			"GET agent/health/service/name/x": "service:read", "PUT event/fire/deploy": "event:write", "GET operator/keyring": "keyring:read",
			"DELETE operator/keyring {}": "keyring:write", "GET acl/tokens": "acl:read", "PUT session/create": "session:write",
		} {
			r.want(t, "", request, 403, "'"+permission+"'")
		}
		for _, list := range []string{"agent/members", "agent/services", "agent/checks", "event/list"} {
			r.want(t, "", "GET "+list, 200, `!"`)
			r.want(t, "HUSH-unknown", "GET "+list, 403, "ACL not found")
		}
		r.want(t, rootToken, "GET agent/self", 200, "!HUSH")
		r.want(t, recoveryToken, "GET agent/members", 200, "server")
		r.want(t, recoveryToken, "GET kv/app/a", 403, "ACL not found")
	}
}

// testServices: the client agent has no token of its own at first.
func testServices(t *testing.T, server, client *testAgent) {
	web, _ := server.token(t, "web", `service "web" { policy = "write" }`)
	server.await(t, "GET catalog/nodes", "client")
	client.want(t, rootToken, `PUT agent/service/register {"Name":"db","Check":{"TTL":"1h"}}`, 200, "")
	client.want(t, web, `PUT agent/service/register {"Name":"web","Port":80}`, 200, "")
	server.want(t, rootToken, "GET catalog/services", 200, "web")
	server.want(t, rootToken, "GET catalog/services", 200, "!blocked")
	client.AwaitLog("service blocked with the anonymous token")
	for _, request := range []string{
		`PUT agent/service/register {"Name":"web","ID":"db"}`, `PUT agent/service/register {"Name":"web","ID":"DB"}`, "PUT agent/service/deregister/db",
		`PUT agent/check/register {"Name":"service:db","ServiceID":"web","TTL":"1h"}`, `PUT agent/check/register {"Name":"c","ServiceID":"db","TTL":"1h"}`,
		"PUT agent/check/pass/service:db", "PUT agent/service/maintenance/db?enable=true", "GET agent/service/db", "GET agent/health/service/id/db",
	} {
		client.want(t, web, request, 403, `on "db"`)
	}
	client.want(t, web, "GET agent/services", 200, "!db")
	client.want(t, web, "GET agent/health/service/id/web", 503, "!disk") // the node's check is critical
	client.want(t, rootToken, "GET agent/services", 200, "!"+web)

	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, client.Config.Consul.DNS[0])
	}}
	_, err := resolver.LookupHost(t.Context(), "client.node.consul.")
	if failed, ok := errors.AsType[*net.DNSError](err); !ok || !failed.IsNotFound {
		t.Errorf("DNS without a token: %v", err)
	}
	dns, _ := server.token(t, "dns", `node_prefix "" { policy = "read" }`)
	client.want(t, rootToken, `PUT agent/token/dns {"Token":"`+dns+`"}`, 200, "")
	if _, err := resolver.LookupHost(t.Context(), "client.node.consul."); err != nil {
		t.Errorf("DNS with a token: %v", err)
	}

	client.want(t, web, "PUT agent/service/deregister/web", 200, "")
	server.want(t, rootToken, "GET catalog/services", 200, "!web")
	client.want(t, rootToken, `PUT agent/token/config_file_service_registration {"Token":"`+rootToken+`"}`, 200, "")
	server.await(t, "GET catalog/services", "blocked")
}

// testRevocation: deleting a token ends its blocking queries, and its service can still leave.
func testRevocation(t *testing.T, server, client *testAgent) {
	node, _ := server.token(t, "node", `node "client" { policy = "write" } service_prefix "" { policy = "read" }`)
	client.want(t, rootToken, `PUT agent/token/agent {"Token":"`+node+`"}`, 200, "")
	server.await(t, "GET catalog/node/client", "consul-version")
	job, id := server.token(t, "job", `service "job" { policy = "write" } key "app/a" { policy = "read" }`)
	client.want(t, job, `PUT agent/service/register {"Name":"job"}`, 200, "")
	queries := []string{
		"GET agent/service/job?hash=" + client.as(t, job, "GET agent/service/job").header.Get("X-Consul-ContentHash"),
		"GET event/list?index=1",
		"GET kv/app/a?index=" + client.as(t, job, "GET kv/app/a").header.Get("X-Consul-Index"),
	}
	ended := make(chan reply, len(queries))
	for _, query := range queries {
		go func() { ended <- client.as(t, job, query+"&wait=1m") }()
	}
	client.want(t, job, "GET event/list?index=1&wait=100ms", 200, "[]") // the other queries are blocked by now
	server.want(t, rootToken, "DELETE acl/token/"+id, 200, "true")
	for range queries {
		select {
		case got := <-ended:
			if got.status != 403 || got.body != "ACL not found" {
				t.Errorf("a blocking query ended with %d %s", got.status, got.body)
			}
		case <-time.After(20 * time.Second):
			t.Fatal("a blocking query outlived its token")
		}
	}
	client.want(t, rootToken, "PUT agent/service/deregister/job", 200, "")
	server.want(t, rootToken, "GET catalog/services", 200, "!job")
}

// TestServersNeedNoTokens: servers join and leave without tokens, and a server without a quorum
// still serves stale reads.
func TestServersNeedNoTokens(t *testing.T) {
	t.Parallel()
	first := aclAgent(t, "first", nil, true)
	first.Config.Consul.ACL.KeyListPolicy = false
	first.Start()
	first.want(t, "", "GET kv/?keys", 404, "") // the status must not reveal whether keys exist
	first.want(t, rootToken, "PUT kv/a 1", 200, "true")
	first.want(t, "", "GET kv/?keys", 404, "")
	for _, name := range []string{"leaves", "fails"} {
		other := aclAgent(t, name, first, true)
		other.Start()
		other.want(t, rootToken, "GET kv/a", 200, "")
		inprocess.Settle(first, other)
		if name == "fails" {
			other.Stop()
		} else {
			other.Leave()
			first.await(t, "GET operator/raft/configuration", "!leaves")
			if log := other.Log.String(); strings.Contains(log, "without giving up its vote") {
				t.Errorf("the server did not resign:\n%s", log)
			}
		}
	}
	testkit.Until(t, "the quorum is lost", func() bool { return first.as(t, "", "GET status/leader").body == `""` })
	first.want(t, rootToken, "GET kv/a?stale", 200, "")
	first.want(t, "", "GET kv/a?stale", 403, "key:read")
	first.want(t, rootToken, "GET agent/self", 200, "")
	first.want(t, rootToken, "GET operator/raft/configuration?stale", 200, "fails")
}
