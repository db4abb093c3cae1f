package upgrade

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// subjectsNeedUpgrade checks that `holdfast access add` is refused, with a hint and without
// effect, until the upgrade is finished.
func subjectsNeedUpgrade(t *testing.T, release release) {
	r := startRolling(t, release, clustertest.Server)
	r.load()
	r.change(0, r.today, false)
	r.change(1, r.today, false)
	one, old := r.Members[0], r.Members[2]
	add := func(at *clustertest.Host) error {
		_, err := one.Run(append([]string{"access", "add", "web", "--etcd-rw", "/web/", "--out", one.Path("web")}, r.endpoints(at)...)...)
		return err
	}
	refused := func(when string, at *clustertest.Host, want string) {
		t.Helper()
		if err := add(at); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: want an error with %q, got %v", when, want, err)
		}
		if files, _ := os.ReadDir(one.Path("web")); len(files) > 0 { // the directory may be missing
			t.Fatalf("%s: the refused command has written %v", when, files)
		}
	}
	const hint = "`holdfast upgrade finish` completes the upgrade"
	r.lead(2)
	refused("while the old member leads", one, hint)
	refused("at the old member", old, "earlier release")
	r.lead(0)
	refused("while the old member follows", one, hint)
	check(t, old.Call(clustertest.Client, "POST /v3/kv/put", map[string]string{"key": b64("old")}, nil))

	r.change(2, r.today, false)
	refused("while a downgrade is possible", one, hint)
	one.Retry("upgrade", "finish")
	check(t, add(old))
	put := func(key string) error {
		_, err := one.Run(append([]string{"ctl", "put", key, "value", "--cacert", one.Path("web", "ca.pem"),
			"--cert", one.Path("web", "cert.pem"), "--key", one.Path("web", "key.pem")}, r.endpoints(old)...)...)
		return err
	}
	check(t, put("/web/key"))
	if err := put("/other/key"); err == nil || !strings.Contains(err.Error(), "permission denied") {
		t.Errorf("a put outside the subject's prefix: want a refusal, got %v", err)
	}
	r.stopLoad()
	r.compare("after a subject was added")
}

// aclsNeedUpgrade enables ACLs on Consul servers while an old server is in the cluster. These
// servers must allow nothing, and the old server must continue to serve. ACLs must begin to work
// when the last server has been upgraded.
func aclsNeedUpgrade(t *testing.T, release release) {
	r := startRolling(t, release, clustertest.Consul)
	one, old := r.Members[0], r.Members[2]
	r.awaitStatus(old, http.StatusOK, "PUT /v1/kv/secret", "")
	upgrade := func(m *clustertest.Host) {
		_ = m.Stop()
		m.Binary = r.today
		m.Config["acl"] = map[string]any{
			"enabled": true, "default_policy": "deny", "tokens": map[string]string{"initial_management": managementToken, "agent": managementToken},
		}
		m.Launch()
	}

	for _, m := range r.Members[:2] {
		upgrade(m)
		m.AwaitLog("upgrade all members")
		r.awaitStatus(old, http.StatusOK, "PUT /v1/kv/mixed", "")
		for _, token := range []string{"", managementToken} {
			for _, request := range []string{"GET /v1/kv/secret", "GET /v1/kv/secret?stale", "PUT /v1/kv/forbidden", "GET /v1/snapshot", "PUT /v1/acl/bootstrap"} {
				// Terraform forgets its objects if an outage is reported as "ACL not found".
				if status, body := r.withToken(m, request, token); status < http.StatusBadRequest || status == http.StatusNotFound || strings.Contains(body, "ACL not found") {
					t.Errorf("%s with the token %q in a mixed cluster: want a refusal, got %d %s", request, token, status, body)
				}
			}
		}
		r.awaitStatus(old, http.StatusNotFound, "GET /v1/kv/forbidden?consistent", "")
	}

	upgrade(old)
	for _, m := range r.Members {
		r.awaitStatus(m, http.StatusOK, "GET /v1/kv/secret", managementToken)
		r.awaitStatus(m, http.StatusForbidden, "GET /v1/kv/secret", "")
	}
	r.awaitStatus(one, http.StatusOK, "GET /v1/acl/tokens", managementToken)
}

// withToken sends a request to the Consul API. The status is 0 if there is no response.
func (r *rolling) withToken(m *clustertest.Host, request, token string) (status int, body string) {
	r.Token = token
	status, body, err := m.Request(clustertest.ConsulHTTP, request, "")
	if err != nil {
		return 0, err.Error()
	}
	return status, body
}

// awaitStatus repeats a request to the Consul API until it has a status. It fails if m has exited.
func (r *rolling) awaitStatus(m *clustertest.Host, want int, request, token string) {
	r.t.Helper()
	m.Eventually(fmt.Sprintf("%s returns %d", request, want), func() error {
		if status, body := r.withToken(m, request, token); status != want {
			return fmt.Errorf("got %d %s", status, body)
		}
		return nil
	})
}
