package node_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestAdministrationByUsers: with etcd's authentication on, the administration is for users with the role root, by their tokens.
func TestAdministrationByUsers(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1)[0]
	m.Config.Auth.BcryptCost = 4 // the default is very slow under the race detector
	m.Start()
	cl := inprocess.Dial(t, m)
	ask := func(method, path, token string) int {
		t.Helper()
		body := "{}"
		if path == "standbys/forget" {
			body = `{"standby":"former"}`
		}
		req, err := http.NewRequestWithContext(inprocess.Context(t), method, m.Config.Listen.Client[0].String()+"/holdfast/v1/"+path, strings.NewReader(body))
		testkit.Check(t, err)
		if token != "" {
			req.Header.Set("Authorization", token)
		}
		resp, err := http.DefaultClient.Do(req)
		testkit.Check(t, err)
		testkit.Check(t, resp.Body.Close())
		return resp.StatusCode
	}
	if got := ask("GET", "hashes", ""); got != http.StatusOK {
		t.Errorf("while authentication is off: %d", got)
	}
	for _, name := range []string{"root", "app"} {
		_, err := cl.UserAdd(inprocess.Context(t), name, "pw")
		testkit.Check(t, err)
	}
	_, err := cl.RoleAdd(inprocess.Context(t), "all")
	testkit.Check(t, err)
	_, err = cl.RoleGrantPermission(inprocess.Context(t), "all", "\x00", "\x00", clientv3.PermissionType(clientv3.PermReadWrite))
	testkit.Check(t, err)
	_, err = cl.UserGrantRole(inprocess.Context(t), "app", "all")
	testkit.Check(t, err)
	_, err = cl.UserGrantRole(inprocess.Context(t), "root", "root")
	testkit.Check(t, err)
	_, err = cl.AuthEnable(inprocess.Context(t))
	testkit.Check(t, err)
	token := func(name string) string {
		answer, err := cl.Authenticate(inprocess.Context(t), name, "pw")
		testkit.Check(t, err)
		return answer.Token
	}
	app, root := token("app"), token("root")
	for name, bad := range map[string]string{"nobody": "", "no token": "x.1", "a user with all keys": app, "a password": "root:pw", "more than a token": root + "x"} {
		for _, r := range [][2]string{{"GET", "hashes"}, {"POST", "upgrade/finish"}, {"POST", "standbys/forget"}} {
			if got := ask(r[0], r[1], bad); got != http.StatusForbidden && (bad != "" || got != http.StatusBadRequest) { // without a user, etcd asks for one
				t.Errorf("%s, %s: %d", name, r[1], got)
			}
		}
	}
	for _, good := range []string{root, "Bearer " + root} {
		if got := ask("GET", "hashes", good); got != http.StatusOK {
			t.Errorf("root: hashes: %d", got)
		}
		if got := ask("POST", "upgrade/finish", good); got == http.StatusForbidden || got == http.StatusUnauthorized {
			t.Errorf("root: upgrade finish: %d", got)
		}
		if got := ask("POST", "standbys/forget", good); got != admintypes.ErrNoFormer.Kind.HTTPStatus() {
			t.Errorf("root: got %d, want the answer that there is no former cluster", got)
		}
		for _, path := range []string{"recovery", "tokens", "kms/rotate"} { // these return secrets that etcd does not have
			if got := ask("POST", path, good); got == http.StatusOK {
				t.Errorf("root: %s: %d", path, got)
			}
		}
	}
	m.Stop()
	if !slices.ContainsFunc(m.AuditLog(), func(e audit.Event) bool { return e.Action == "encryption manage" && e.User == "root" }) {
		t.Error("the audit log does not name the user whose KMS request was refused")
	}
}
