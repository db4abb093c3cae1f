package clustercmd

import (
	"io"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func TestNamedContextOverridesVariablesOfAnotherCluster(t *testing.T) {
	home := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", home)
	saveContext(t, home, "https://127.0.0.1:1")
	get := []string{"get", "a"}
	want, _ := CtlEnv("aa", get, []string{"ETCDCTL_HEX=true"})
	for _, other := range []string{"ETCDCTL_ENDPOINTS=https://127.0.0.1:2", "ETCDCTL_DISCOVERY_SRV=other.invalid"} {
		got, err := CtlEnv("aa", get, []string{other, "ETCDCTL_CACERT=other", "ETCDCTL_USER=a:b", "ETCDCTL_HEX=true"})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %q, %v; want %q", other, got, err, want)
		}
	}
	if got, err := CtlEnv("aa", get, []string{"ETCDCTL_ENDPOINTS=unix://" + home + "/other.sock", "ETCDCTL_HEX=true"}); !slices.Equal(got, want) {
		t.Errorf("with the admin socket of another cluster: %q, %v; want %q", got, err, want)
	}
	const member = "ETCDCTL_ENDPOINTS=http://127.0.0.1:2"
	if got, err := CtlEnv("aa", get, []string{member}); !slices.Contains(got, member) {
		t.Errorf("%q, %v; want endpoints without certificates to remain", got, err)
	}
	if got, err := CtlEnv("aa", get, []string{"ETCDCTL_USER=a:b"}); !slices.Contains(got, "ETCDCTL_USER=a:b") {
		t.Errorf("%q, %v; want the user to remain", got, err)
	}

	t.Setenv(cmdutil.EndpointsVariable, "https://127.0.0.1:2")
	var warnings strings.Builder
	if _, err := ctlEnv(new(cmdutil.Target), get, nil, &warnings); !strings.Contains(warnings.String(), "using the current context") {
		t.Errorf("%q, %v; want a warning", warnings.String(), err)
	}
}

func TestNoClusterIsSelectedSilently(t *testing.T) {
	home := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", home)
	t.Setenv(cmdutil.EndpointsVariable, "https://127.0.0.1:2")
	saveContext(t, home, "https://127.0.0.1:1")
	if err := contexts.Save(home, contexts.Context{Name: "bb"}, contexts.Credentials{}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		line, want string
		code       int
	}{
		{"list --context= --endpoints=ftp://a", "must not be empty", 2},
		{"use aa", "HOLDFAST_ENDPOINTS is set and overrides", 0},
		{"remove aa", "bb is now the current context", 0},
	} {
		var stderr strings.Builder
		root := cmdutil.NewRoot(newMemberList(), newContextUse(), newContextRemove())
		root.SetArgs(strings.Fields(c.line))
		root.SetOut(io.Discard)
		root.SetErr(&stderr)
		if code := cmdutil.Execute(t.Context(), root, &stderr); code != c.code || !strings.Contains(stderr.String(), c.want) {
			t.Errorf("%s: exit code %d, %q; want %d, %q", c.line, code, stderr.String(), c.code, c.want)
		}
	}
}
