package e2e

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// checkedRequests pairs the arguments of `access check` with a request that needs that permission.
// SELF stands for the caller's name. shows is set if a denial only filters the response.
var checkedRequests = []struct{ check, request, body, shows string }{
	{"read /rw", "POST /v3/kv/range", `{"key":"L3J3"}`, ""},
	{"write /rw", "POST /v3/kv/put", `{"key":"L3J3"}`, ""},
	{"read /ro", "POST /v3/kv/range", `{"key":"L3Jv"}`, ""},
	{"write /ro", "POST /v3/kv/put", `{"key":"L3Jv"}`, ""},
	{"write consul-kv:ro/a", "PUT /v1/kv/ro/a", "", ""},
	{"write consul-kv:rw/a", "PUT /v1/kv/rw/a", "", ""},
	{"read consul-kv:ro/a", "GET /v1/kv/ro/a", "", ""},
	{"list consul-kv:ro/", "GET /v1/kv/ro/?keys", "", "ro/a"},
	{"write node:SELF", "PUT /v1/catalog/register", `{"Node":"SELF","Address":"127.0.0.3"}`, ""},
	{"write node:other", "PUT /v1/catalog/register", `{"Node":"other","Address":"127.0.0.3"}`, ""},
	{"read node:other", "GET /v1/catalog/nodes", "", "other"},
	{"write service:db", "PUT /v1/catalog/register", `{"Node":"SELF","SkipNodeUpdate":true,"Service":{"Service":"db"}}`, ""},
	{"write service:mail", "PUT /v1/catalog/register", `{"Node":"SELF","SkipNodeUpdate":true,"Service":{"Service":"mail"}}`, ""},
	{"read service:db", "GET /v1/catalog/service/db", "", "db"},
	{"write session:SELF", "PUT /v1/session/create", `{"Node":"SELF","Checks":[]}`, ""},
	{"write session:other", "PUT /v1/session/create", `{"Node":"other","Checks":[]}`, ""},
	{"read session:other", "GET /v1/session/node/other", "", "other"},
	{"read agent:m0", "GET /v1/agent/self", "", ""},
	{"write event:deploy", "PUT /v1/event/fire/deploy", "", ""},
	{"read event:deploy", "GET /v1/event/list", "", "deploy"},
	{"read keyring:", "GET /v1/operator/keyring", "", ""},
	{"write operator:", "PUT /v1/agent/force-leave/none", "", ""},
	{"do health", "GET /health", "", ""},
	{"do status", "POST /v3/maintenance/status", "{}", ""},
	{"do member-list", "POST /v3/cluster/member/list", "{}", ""},
	{"do member-remove", "POST /v3/cluster/member/remove", `{"ID":1}`, ""},
	{"do alarm-list", "POST /v3/maintenance/alarm", "{}", ""},
	{"do hash", "POST /v3/maintenance/hash", "{}", ""},
	{"do compact", "POST /v3/kv/compaction", `{"revision":1}`, ""},
	{"do lease-grant", "POST /v3/lease/grant", `{"TTL":60}`, ""},
	{"do lease-read", "POST /v3/lease/timetolive", `{"ID":1}`, ""},
	{"do auth-status", "POST /v3/auth/status", "{}", ""},
	{"do auth-change", "POST /v3/auth/user/list", "{}", ""},
	{"do audit-read", "GET /holdfast/v1/audit/key", "", ""},
	{"do upgrade-finish", "POST /holdfast/v1/upgrade/finish", "{}", ""},
	{"do read-only", "POST /holdfast/v1/read-only", "{}", ""},
	{"do ca-read", "GET /holdfast/v1/ca/authorities", "", ""},
	{"do ca-manage", "POST /holdfast/v1/ca/authorities/web/est", "{}", ""},
	{"do ca-issue", "POST /holdfast/v1/ca/authorities/web/sign", "{}", ""},
	{"do ca-revoke", "POST /holdfast/v1/ca/authorities/web/revoke", "{}", ""},
	{"do ca-transfer", "GET /holdfast/v1/ca/authorities/web/export", "", ""},
	{"do cluster-ca-use", "POST /holdfast/v1/ca/authorities/client/sign", "{}", ""},
	{"do join-manage", "POST /holdfast/v1/tokens", "{}", ""},
	{"do key-rotate", "POST /holdfast/v1/recovery/prepare", "{}", ""},
	{"do kms-use", "GET /holdfast/v1/kms/status", "", ""},
	{"do encryption-manage", "GET /holdfast/v1/kms/keys", "", ""},
	{"do backup-take", "GET /holdfast/v1/backup", "", ""},
	{"do backup-manage", "POST /holdfast/v1/backup/recovery/prepare", "{}", ""},
	{"do follow", "POST /holdfast/v1/standbys/forget", `{"standby":"none"}`, ""},
	{"do access-read", "GET /holdfast/v1/access", "", ""},
	{"do access-manage", "POST /holdfast/v1/access/remove", `{"name":"none"}`, ""},
}

// requester returns a function that sends requests with the certificate in a directory. A port that
// rejects the certificate counts as status 403.
func requester(s *fixture.TestCluster, dir, consul string) func(request, body string) (int, string) {
	// All callers share the admin's transport, which must not repeat the handshake for each request.
	transport := &http.Transport{TLSClientConfig: fixture.LoadIdentity(s.T, s.Path(dir)), MaxIdleConnsPerHost: 32}
	s.T.Cleanup(transport.CloseIdleConnections)
	return func(request, body string) (int, string) {
		method, path, _ := strings.Cut(request, " ")
		base := s.Members[0].URL(clustertest.Client)
		if strings.HasPrefix(path, "/v1/") {
			base = consul
		}
		r, err := http.NewRequestWithContext(s.T.Context(), method, base+path, strings.NewReader(body))
		testkit.Check(s.T, err)
		r.Header.Set("Content-Type", "application/json")
		response, err := transport.RoundTrip(r)
		if err != nil {
			return http.StatusForbidden, err.Error()
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		testkit.Check(s.T, err)
		return response.StatusCode, string(text)
	}
}

func TestAccessCheckAgreesWithRequests(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.ConsulHTTP, clustertest.Gossip)))
	consul := s.Admin.URL(clustertest.ConsulHTTP)
	s.Members[0].AwaitLog("serving discovery")
	names := []string{"program", "twin", "user", "stranger"}
	for _, role := range policy.BuiltinRoles() {
		names = append(names, "an-"+role.String())
		s.Must("access", "add", "an-"+role.String(), "--role", role.String())
	}
	for _, command := range []string{
		"access add program --etcd-rw /rw --etcd-ro /ro --consul-kv-rw rw/ --consul-kv-ro ro/ --service db --consul-sessions",
		"access add twin --role agent", "cert issue client --name user --out user", "cert issue client --name stranger --out stranger",
		"ca create web --mode self-signed", "ca grant web --to program --client",
		"ctl user add root --no-password", "ctl user grant-role root root", "ctl user add user --no-password", "ctl user grant-role user root",
	} {
		s.Must(strings.Fields(command)...)
	}
	admin := requester(s, "an-admin", consul)
	for _, name := range names {
		admin("PUT /v1/catalog/register", `{"Address":"127.0.0.2","Node":"`+strings.Replace(name, "twin", "TWIN", 1)+`"}`)
	}
	for _, c := range checkedRequests { // creates what the filtered reads look for
		testkit.Until(t, c.request, func() bool {
			_, text := admin(c.request, strings.ReplaceAll(c.body, "SELF", "an-admin"))
			return strings.Contains(text, c.shows)
		})
	}
	for _, change := range []string{"ctl auth disable", "ctl auth enable", "read-only on"} {
		s.Must(strings.Fields(change)...)
		var callers sync.WaitGroup
		for _, name := range names {
			send := requester(s, name, consul)
			callers.Go(func() {
				for _, c := range checkedRequests {
					verb, resource, _ := strings.Cut(strings.ReplaceAll(c.check, "SELF", name), " ")
					if change == "read-only on" && verb == "do" && resource != "lease-grant" {
						continue // The requests for the other actions are stand-ins that change nothing.
					}
					status, text := admin("POST /holdfast/v1/access/check", fmt.Sprintf(`{"name":%q,"verb":%q,"resource":%q}`, name, verb, resource))
					var d admintypes.AccessDecision
					if err := json.Unmarshal([]byte(text), &d); err != nil || status != http.StatusOK {
						t.Errorf("access check %s %s: %d %s", name, c.check, status, text)
						return
					}
					status, text = send(c.request, strings.ReplaceAll(c.body, "SELF", name))
					denied := status == http.StatusForbidden || strings.Contains(text, "user name not found") || strings.Contains(text, "user name is empty") || !strings.Contains(text, c.shows)
					denied = denied || strings.Contains(text, "the cluster is read-only")
					if denied == d.Allowed {
						t.Errorf("after %s, %s %s: the check says %v, but the request returns %d %.80q", change, name, c.check, d.Allowed, status, text)
					}
				}
			})
		}
		callers.Wait()
	}
}

// mayNow returns the answer to a check, and its reason.
func mayNow(t *testing.T, admin func(request, body string) (int, string), name, verb, resource string) (bool, string) {
	t.Helper()
	status, text := admin("POST /holdfast/v1/access/check", fmt.Sprintf(`{"name":%q,"verb":%q,"resource":%q}`, name, verb, resource))
	var d admintypes.AccessDecision
	if err := json.Unmarshal([]byte(text), &d); err != nil || status != http.StatusOK {
		t.Fatalf("access check %s %s %s: %d %s", name, verb, resource, status, text)
	}
	return d.Allowed, d.Reason
}

func TestAccessCheckSpellsKeysAsRequestsDo(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.ConsulHTTP)))
	s.Members[0].AwaitLog("serving discovery")
	s.Must("access", "add", "boss", "--role", "admin")
	s.Must(strings.Fields("access add app --etcd-rw session: --etcd-rw key: --etcd-ro acl: --etcd-rw etcd:a --consul-kv-rw rw/ --consul-kv-ro ro/")...)
	admin := requester(s, "boss", "")
	app := requester(s, "app", s.Admin.URL(clustertest.ConsulHTTP))

	types := admintypes.ResourceTypes("server")
	for _, word := range append(types, "key", "query", "other") {
		key := word + ":a"
		spellings := []string{"etcd:" + key}
		if word == "key" || word == "acl" || word == "other" {
			spellings = append(spellings, key) // It cannot name another resource.
		}
		for verb, path := range map[string]string{"read": "range", "write": "put"} {
			status, _ := app("POST /v3/kv/"+path, fmt.Sprintf(`{"key":%q}`, base64.StdEncoding.EncodeToString([]byte(key))))
			for _, resource := range spellings {
				if allowed, reason := mayNow(t, admin, "app", verb, resource); allowed != (status == http.StatusOK) {
					t.Errorf("%s %s: the check says %t (%s), but the request returns %d", verb, resource, allowed, reason, status)
				}
			}
		}
	}
	if allowed, reason := mayNow(t, admin, "app", "write", "session:a"); allowed || !strings.Contains(reason, `"etcd:session:a"`) {
		t.Errorf("the check of a node's sessions says %t (%s), want a denial that mentions the etcd key", allowed, reason)
	}

	for _, key := range []string{"rw/a", "ro/a", "no/a", "/rw/a", "/ro/a", "/no/a", "rw//a", "rw/../a", "rw/.lock", "rw/session:a"} {
		status, _ := app("PUT /v1/kv/"+key, "")
		if allowed, reason := mayNow(t, admin, "app", "write", "consul-kv:"+key); allowed != (status == http.StatusOK) {
			t.Errorf("write %s: the check says %t (%s), but the request returns %d", key, allowed, reason, status)
		}
		status, _ = app("GET /v1/kv/"+strings.TrimPrefix(key, "/"), "") // as `kv get` sends it
		if status == http.StatusTemporaryRedirect {
			continue
		}
		if allowed, reason := mayNow(t, admin, "app", "read", "consul-kv:"+key); allowed != (status != http.StatusForbidden) {
			t.Errorf("read %s: the check says %t (%s), but the request returns %d", key, allowed, reason, status)
		}
	}
}

func TestAccessCheckNeedsValidCredential(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	s.Must("access", "add", "boss", "--role", "admin")
	s.Must("access", "add", "app", "--etcd-rw", "/app/", "--consul-kv-rw", "app/")
	admin := requester(s, "boss", "")
	expect := func(when string, etcd, consul bool) {
		t.Helper()
		for resource, want := range map[string]bool{"/app/a": etcd, "consul-kv:app/a": consul} {
			if allowed, reason := mayNow(t, admin, "app", "write", resource); allowed != want {
				t.Errorf("%s, the check of %s says %t (%s), want %t", when, resource, allowed, reason, want)
			}
		}
	}
	expect("with a certificate", true, true)

	var list admintypes.AccessList
	_, text := admin("GET /holdfast/v1/access?name=app", "")
	testkit.Check(t, json.Unmarshal([]byte(text), &list))
	s.Must("credential", "revoke", list.Identities[0].Credentials[0].ID)
	expect("after the revocation", false, false)

	subject := admintypes.AccessAdd{Name: "app", Permissions: list.Identities[0].Permissions}
	subject.ConsulToken = &admintypes.ConsulToken{Digest: strings.Repeat("ab", 32)}
	body, err := json.Marshal(subject)
	testkit.Check(t, err)
	if status, text := admin("POST /holdfast/v1/access/add", string(body)); status != http.StatusOK {
		t.Fatalf("adding a Consul token: %d %s", status, text)
	}
	expect("with only a Consul token", false, true)
}
