package e2e

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestSubjectUsesItsLocalAgent follows the Consul tokens of a subject from creation to removal.
func TestSubjectUsesItsLocalAgent(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.Gossip)))
	host := s.NewHost("web1")
	s.Admin.Retry("consul", "enroll", "web1", "-out", "web1")
	host.Spawn("consul", "agent", "-identity", s.Path("web1"), "-data-dir", s.Path("web1.data"), "-bind", "127.0.0.1",
		"-http-port", fmt.Sprint(host.Port(clustertest.ConsulHTTP)), "-serf-lan-port", fmt.Sprint(host.Port(clustertest.Gossip)), "-dns-port=-1", "-hcl", `acl { tokens { agent_recovery = "recovery" } }`)
	send := func(token, request string, want int) error {
		parts := append(strings.SplitN(request, " ", 3), "")
		r, err := http.NewRequestWithContext(t.Context(), parts[0], fmt.Sprintf("http://127.0.0.1:%d/v1/%s", host.Port(clustertest.ConsulHTTP), parts[1]), strings.NewReader(parts[2]))
		if err != nil {
			return err
		}
		r.Header.Set("X-Consul-Token", token)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if body, _ := io.ReadAll(response.Body); response.StatusCode != want {
			return fmt.Errorf("%s: %s %s, want %d", request, response.Status, body, want)
		}
		return nil
	}
	read := func(dir, name string) string {
		data, err := os.ReadFile(s.Path(dir, name))
		testkit.Check(t, err)
		return string(data)
	}
	add := func(more ...string) []string {
		return append([]string{"access", "add", "app", "--consul-kv-rw", "app/", "--service", "app"}, more...)
	}
	s.Admin.Refused([]string{"access", "add", "other", "--role", "operator", "--consul-token"}, "Consul permissions")
	s.Must(add("--out", "one")...)
	id := regexp.MustCompile(`consul-token/\S+`).FindString(s.Must(add("--out", "one", "--consul-token")...))
	s.Must(add("--out", "one", "--consul-token")...)
	s.Must(add("--out", "two", "--consul-token")...)
	if env := read("one", "env"); !strings.Contains(env, "CONSUL_HTTP_TOKEN_FILE=") || strings.Contains(env, "CONSUL_CLIENT_KEY=") {
		t.Errorf("the environment does not use the token:\n%s", env)
	}
	if list := s.Must("credential", "list"); strings.Count(list, "consul-token/app/") != 2 {
		t.Errorf("expected two tokens:\n%s", list)
	}
	one, two := read("one", "consul-token"), read("two", "consul-token")
	testkit.Eventually(t, "the agent forwards the token", func() error { return send(one, "PUT kv/app/a 1", 200) })
	for _, request := range []string{"PUT kv/other 1", "PUT event/fire/x", "PUT agent/force-leave/m0", "GET operator/keyring"} {
		testkit.Check(t, send(one, request, 403))
		testkit.Check(t, send("", request, 403))
	}
	testkit.Check(t, send("", "PUT kv/app/a 1", 403))
	testkit.Check(t, send(one, `PUT agent/service/register {"Name":"db"}`, 403))
	testkit.Check(t, send(one, `PUT agent/service/register {"Name":"app"}`, 200))
	testkit.Eventually(t, "the service is in the catalog", func() error {
		if out, err := s.Run("consul", "catalog", "services", fmt.Sprint("-http-addr=127.0.0.1:", host.Port(clustertest.ConsulHTTP))); !strings.Contains(out, "app") {
			return fmt.Errorf("%s: %v", out, err)
		}
		return nil
	})
	const leftover = "1b7f0a52-3b6e-4d0c-9d55-0a6d1f3c2b11" // a token that Consul issued
	testkit.Check(t, send(leftover, "GET catalog/services", 200))
	testkit.Check(t, send(one, `PUT agent/service/register {"Name":"app","Token":"`+leftover+`"}`, 403))
	testkit.Check(t, send("recovery", `PUT agent/service/register {"Name":"db","Check":{"TTL":"1h"}}`, 200))
	for _, request := range []string{
		"PUT agent/service/deregister/db", "PUT agent/check/pass/service:db", "PUT agent/maintenance?enable=true", "PUT agent/leave",
		`PUT catalog/deregister {"Node":"web1"}`, "PUT session/create",
	} {
		for _, token := range []string{"", leftover, one, one + "0"} {
			testkit.Check(t, send(token, request, 403))
		}
	}
	testkit.Check(t, send("", "PUT agent/reload", 200))
	testkit.Check(t, send("recovery", "PUT agent/maintenance?enable=false", 200))
	testkit.Check(t, send("recovery", "PUT kv/app/a 1", 403))
	for _, damaged := range []string{one[1:], one[:8], one[:30], `"` + one + `"`} {
		testkit.Check(t, send(damaged, "GET catalog/services", 403))
		testkit.Check(t, send(damaged, `PUT agent/service/register {"Name":"db"}`, 403))
	}

	blocked := make(chan error, 1)
	go func() { blocked <- send(two, "GET kv/app/a?index=1000000&wait=30s", 403) }()
	s.Must("credential", "revoke", id)
	testkit.Check(t, send(one, "GET kv/app/a", 403))
	testkit.Check(t, send(two, "GET kv/app/a", 200))
	s.Admin.Refused(add("--out", "one", "--consul-token"), "does not contain a valid token")
	if out := s.Must("access", "remove", "app"); !strings.Contains(out, "consul-token/app/") {
		t.Errorf("the removal does not name the token:\n%s", out)
	}
	testkit.Check(t, <-blocked)
	s.Must(add("--out", "three")...)
	testkit.Check(t, send(two, "GET kv/app/a", 403))
}
