package clustercmd

import (
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestGiven: flags win over variables, in both spellings.
func TestGiven(t *testing.T) {
	t.Parallel()
	env := []string{"ETCDCTL_ENDPOINTS=v:1", "ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true", "HOME=/"}
	for args, want := range map[string]string{"get a": "v:1", "--endpoints f:1 get a": "f:1", "get a --endpoints=f:2": "f:2", "lock a -- etcdctl --endpoints=f:3": "v:1"} {
		if got, ok := etcdctlSetting("endpoints", strings.Fields(args), env); !ok || got != want {
			t.Errorf("%s: %q %t, want %q", args, got, ok, want)
		}
	}
	if _, ok := etcdctlSetting("insecure-skip-tls-verify", nil, env); !ok {
		t.Error("a variable with underscores is not seen")
	}
	if _, ok := etcdctlSetting("cacert", []string{"--cacertx=1"}, env); ok {
		t.Error("another flag was taken for it")
	}
}

// TestForeignEndpoint: the certificates of a context are not sent to servers of other clusters.
func TestForeignEndpoint(t *testing.T) {
	home := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", home)
	if env, err := CtlEnv("", []string{"--endpoints", "127.0.0.1:1", "get", "a"}, nil); err != nil || len(env) != 0 {
		t.Errorf("without a context: %v %v", env, err)
	}
	plain := strconv.Itoa(testkit.FreePort(t))
	saveContext(t, home, "https://127.0.0.1:1")
	stop := servePlain(t, "127.0.0.1:"+plain)
	defer stop()
	for endpoint, certified := range map[string]bool{"127.0.0.1:" + plain: false, "127.0.0.1:1": true, "https://127.0.0.1:1": true} {
		env, err := CtlEnv("", []string{"--endpoints=" + endpoint, "get", "a"}, nil)
		if has := slices.ContainsFunc(env, func(e string) bool { return strings.HasPrefix(e, "ETCDCTL_CERT=") }); err != nil || has != certified {
			t.Errorf("%s: %v %v, want certificates: %t", endpoint, env, err, certified)
		}
	}
}

func TestLoginWithAdminCredentialsCausesWarning(t *testing.T) {
	home := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", home)
	saveContext(t, home, "https://127.0.0.1:1")
	for _, c := range []struct {
		args, env string
		want      bool
	}{
		{"--user ann:secret get a", "", true},
		{"get a", "ETCDCTL_USER=ann", true},
		{"--user root:secret get a", "", false},
		{"--user ann --client-cert c --client-key k get a", "", false},
		{"lock a -- job --user ann", "", false},
	} {
		var warnings strings.Builder
		_, err := ctlEnv(new(cmdutil.Target), strings.Fields(c.args), strings.Fields(c.env), &warnings)
		if got := strings.Contains(warnings.String(), "--user does not limit"); err != nil || got != c.want {
			t.Errorf("%s %s: got %q, %v; want a warning: %t", c.env, c.args, warnings.String(), err, c.want)
		}
	}
}

// saveContext writes a context with a certificate of a throw-away authority.
func saveContext(t *testing.T, dir, endpoint string) {
	t.Helper()
	ca := testca.New(t, "context")
	if err := contexts.Save(dir, contexts.Context{Name: "aa", Endpoints: []string{endpoint}}, contexts.Credentials{CA: ca.CertPEM(), Cert: ca.CertPEM(), Key: ca.KeyPEM()}); err != nil {
		t.Fatal(err)
	}
}

// servePlain serves plain text.
func servePlain(t *testing.T, address string) (stop func()) {
	t.Helper()
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{ReadHeaderTimeout: time.Second}
	go s.Serve(l)
	return func() { s.Close() }
}

func TestRemovalAvoidsTheRemovedMember(t *testing.T) {
	t.Parallel()
	a, b := admintypes.HexID(0xa), admintypes.HexID(0xb)
	s := &admintypes.Status{Member: a, Members: []admintypes.StatusMember{{ID: a, ClientURLs: []string{"a"}}, {ID: b, ClientURLs: []string{"b"}}}}
	for _, c := range []struct{ args, endpoints, want string }{
		{"member remove b", "local a b", "local a"},
		{"-w json member remove --debug 0a", "local a b", "b"},
		{"member remove a", "local a", "local a"},
		{"member promote b", "a b", ""},
		{"member remove", "a b", ""},
	} {
		var got []string
		if id, ok := memberToRemove(strings.Fields(c.args)); ok {
			got = otherEndpoints(s, strings.Fields(c.endpoints), id)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", c.args, got, c.want)
		}
	}
}
