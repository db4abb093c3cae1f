package clustercmd

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// fakeMember serves a member's readiness and status, and returns its URL.
func fakeMember(t *testing.T, ready bool, status admintypes.Status) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/readyz" {
			json.NewEncoder(w).Encode(status)
		} else if !ready {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(s.Close)
	return s.URL
}

func TestCommandsThatNeedLiveMembers(t *testing.T) {
	t.Parallel()
	down := fmt.Sprint("http://127.0.0.1:", testkit.FreePort(t))
	behind, first, second := fakeMember(t, false, admintypes.Status{}), fakeMember(t, true, admintypes.Status{}), fakeMember(t, true, admintypes.Status{})
	all, one, live := []string{down, behind, first, second}, []string{first}, []string{first, second, behind}
	for args, want := range map[string][]string{
		"snapshot save f": one,
		"--debug -w json --user root snapshot save f":  one,
		"-wjson snapshot --dial-timeout=1s save -- -f": one,
		"snap s version":            one,
		"--hex move-leader a":       live,
		"check datascale":           live,
		"snapshot save --help":      all,
		"put snapshot save":         all,
		"--user snapshot save":      all,
		"endpoint status --cluster": all,
	} {
		var warnings strings.Builder
		if got, err := chooseEndpoints(strings.Fields(args), nil, all, &warnings); err != nil || !slices.Equal(got, want) || warnings.Len() > 0 {
			t.Errorf("%s: got %v, %v, %q; want %v", args, got, err, &warnings, want)
		}
	}
	if _, err := chooseEndpoints([]string{"snapshot", "save", "f"}, nil, []string{down}, io.Discard); err == nil || !strings.Contains(err.Error(), down) {
		t.Errorf("without a running member: got %v, want an error that names the endpoint", err)
	}
}

func TestSnapshotWithoutQuorumUsesTheFurthestVoter(t *testing.T) {
	t.Parallel()
	endpoints := []string{
		fakeMember(t, false, admintypes.Status{AppliedIndex: 7}),
		fakeMember(t, false, admintypes.Status{AppliedIndex: 9, Learner: true}),
		fakeMember(t, false, admintypes.Status{AppliedIndex: 8, CutOff: true}),
	}
	if got, current, err := (memberProbe{}).snapshotSource(endpoints, 0); got != endpoints[2] || current || err != nil {
		t.Errorf("got %s, %t, %v; want %s, not confirmed as current", got, current, err, endpoints[2])
	}
}

func TestSnapshotKeepsExplicitEndpoints(t *testing.T) {
	home := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", home)
	down := fmt.Sprint("https://127.0.0.1:", testkit.FreePort(t))
	saveContext(t, home, down)
	for _, c := range []struct{ args, env []string }{
		{args: []string{"--endpoints", down}},
		{env: []string{"ETCDCTL_ENDPOINTS=" + down}},
	} {
		env, err := CtlEnv("", append(c.args, "snapshot", "save", "f"), c.env)
		if err != nil || strings.Count(strings.Join(env, " "), "ETCDCTL_ENDPOINTS=") != len(c.env) {
			t.Errorf("%+v: got %v, %v; want no further endpoints", c, env, err)
		}
	}
}
