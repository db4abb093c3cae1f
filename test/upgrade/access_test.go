package upgrade

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
)

// beforeAccess returns a cluster of the last release that has neither subjects nor ACLs.
func beforeAccess(t *testing.T) *rolling {
	if testing.Short() {
		t.Skip("`make test-upgrade` runs it")
	}
	t.Parallel()
	return newRolling(t, releases[1])
}

// TestSubjectsNeedUpgrade checks that `holdfast access add` is refused, with a hint and without
// effect, until the upgrade is finished.
func TestSubjectsNeedUpgrade(t *testing.T) {
	r := beforeAccess(t)
	r.startServers()
	r.load()
	r.change(0, r.today, false)
	r.change(1, r.today, false)
	one, old := r.members[0], r.members[2]
	add := func(at *Server) error {
		_, err := one.run(append([]string{"access", "add", "web", "--etcd-rw", "/web/", "--out", one.path("web")}, r.endpoints(at)...)...)
		return err
	}
	refused := func(when string, at *Server, want string) {
		t.Helper()
		if err := add(at); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: want an error with %q, got %v", when, want, err)
		}
		if files, _ := os.ReadDir(one.path("web")); len(files) > 0 { // the directory may be missing
			t.Fatalf("%s: the refused command has written %v", when, files)
		}
	}
	const hint = "`holdfast upgrade finish` completes the upgrade"
	r.lead(2)
	refused("while the old member leads", one, hint)
	refused("at the old member", old, "earlier release")
	r.lead(0)
	refused("while the old member follows", one, hint)
	check(t, old.must("client", http.MethodPost, "/v3/kv/put", map[string]string{"key": b64("old")}, nil))

	r.change(2, r.today, false)
	refused("while a downgrade is possible", one, hint)
	check(t, one.await("the upgrade is finished", one.cli("upgrade", "finish")))
	check(t, add(old))
	put := func(key string) error {
		_, err := one.run(append([]string{"ctl", "put", key, "value", "--cacert", one.path("web", "ca.pem"),
			"--cert", one.path("web", "cert.pem"), "--key", one.path("web", "key.pem")}, r.endpoints(old)...)...)
		return err
	}
	check(t, put("/web/key"))
	if err := put("/other/key"); err == nil || !strings.Contains(err.Error(), "permission denied") {
		t.Errorf("a put outside the subject's prefix: want a refusal, got %v", err)
	}
	r.rest()
	r.running.Wait()
	r.compare("after a subject was added")
}

// TestACLsNeedUpgrade enables ACLs on Consul servers while an old server is in the cluster. These
// servers must allow nothing, and the old server must continue to serve. ACLs must begin to work
// when the last server has been upgraded.
func TestACLsNeedUpgrade(t *testing.T) {
	r := beforeAccess(t)
	for i, m := range r.members {
		var others []string
		for _, other := range r.members {
			if other != m {
				others = append(others, fmt.Sprint("127.0.0.1:", other.port("gossip")))
			}
		}
		check(t, m.writePorts())
		check(t, writeJSON(m.path("agent.json"), map[string]any{
			"server": true, "bootstrap_expect": 3, "node_name": fmt.Sprint("m", i), "bind_addr": "127.0.0.1", "retry_join": others, "retry_interval": "1s",
		}))
		check(t, writeJSON(m.path("acl.json"), map[string]any{"acl": map[string]any{
			"enabled": true, "default_policy": "deny", "tokens": map[string]string{"initial_management": managementToken, "agent": managementToken},
		}}))
		check(t, m.spawn(consulArgs(m)))
		check(t, m.connect())
	}
	one, old := r.members[0], r.members[2]
	check(t, old.await("there are three voters", func() error {
		var peers []string
		if err := old.must("consul", http.MethodGet, "/v1/status/peers", nil, &peers); err != nil || len(peers) != 3 {
			return fmt.Errorf("peers %q, error %v", peers, err)
		}
		return nil
	}))
	old.awaitStatus(t, http.StatusOK, http.MethodPut, "/v1/kv/secret", "")
	upgrade := func(m *Server) {
		check(t, m.Stop())
		m.Binary = r.today
		check(t, m.spawn(append(consulArgs(m), "-config-file", m.path("acl.json"))))
	}

	for _, m := range r.members[:2] {
		upgrade(m)
		check(t, m.awaitLog("upgrade all members"))
		old.awaitStatus(t, http.StatusOK, http.MethodPut, "/v1/kv/mixed", "")
		for _, token := range []string{"", managementToken} {
			for _, request := range []string{"GET /v1/kv/secret", "GET /v1/kv/secret?stale", "PUT /v1/kv/forbidden", "GET /v1/snapshot", "PUT /v1/acl/bootstrap"} {
				// Terraform forgets its objects if an outage is reported as "ACL not found".
				method, path, _ := strings.Cut(request, " ")
				if status, body := m.withToken(method, path, token); status < http.StatusBadRequest || status == http.StatusNotFound || strings.Contains(body, "ACL not found") {
					t.Errorf("%s with the token %q in a mixed cluster: want a refusal, got %d %s", request, token, status, body)
				}
			}
		}
		old.awaitStatus(t, http.StatusNotFound, http.MethodGet, "/v1/kv/forbidden?consistent", "")
	}

	upgrade(old)
	for _, m := range r.members {
		m.awaitStatus(t, http.StatusOK, http.MethodGet, "/v1/kv/secret", managementToken)
		m.awaitStatus(t, http.StatusForbidden, http.MethodGet, "/v1/kv/secret", "")
	}
	one.awaitStatus(t, http.StatusOK, http.MethodGet, "/v1/acl/tokens", managementToken)
}

// withToken sends a request to the Consul API. The status is 0 if there is no response.
func (s *Server) withToken(method, path, token string) (status int, body string) {
	request, err := http.NewRequest(method, loopback("http", s.port("consul"))+path, nil)
	if err != nil {
		return 0, err.Error()
	}
	if token != "" {
		request.Header.Set("X-Consul-Token", token)
	}
	response, err := s.web.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body) // only messages contain it
	return response.StatusCode, string(text)
}

// awaitStatus repeats a request to the Consul API until it has a status. It fails if s has exited.
func (s *Server) awaitStatus(t *testing.T, want int, method, path, token string) {
	t.Helper()
	check(t, s.await(fmt.Sprintf("%s %s returns %d", method, path, want), func() error {
		if status, body := s.withToken(method, path, token); status != want {
			return fmt.Errorf("%d %s", status, body)
		}
		return nil
	}))
}
