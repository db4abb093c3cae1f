package clustercmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// fakeMember serves the readiness and status of a member with a slow disk, and returns its URL. Any
// alarm fails the corruption check. A status without a member ID is denied.
func fakeMember(t *testing.T, current bool, status admintypes.Status) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		excluded, alarmed := r.URL.Query()["exclude"], len(status.Alarms) > 0
		switch {
		case r.URL.Path == "/readyz":
			if !current || !slices.Contains(excluded, "disk_latency") || alarmed && !slices.Contains(excluded, "data_corruption") {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		case r.URL.Path == "/readyz/data_corruption":
			if alarmed {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		case status.Member == "":
			w.WriteHeader(http.StatusForbidden)
		default:
			json.NewEncoder(w).Encode(status)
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
		"snap s version":                              one,
		"--hex move-leader a":                         live,
		"check datascale":                             live,
		"snapshot save --help":                        all,
		"-d example.com snapshot save f":              all,
		"snapshot save f -dexample.com":               all,
		"--discovery-srv=example.com snapshot save f": all,
		"snapshot save -- -d":                         one,
		"put snapshot save":                           all,
		"--user snapshot save":                        all,
		"endpoint status --cluster":                   all,
	} {
		var warnings strings.Builder
		if got, err := chooseEndpoints(strings.Fields(args), nil, all, &warnings); err != nil || !slices.Equal(got, want) || warnings.Len() > 0 {
			t.Errorf("%s: got %v, %v, %q; want %v", args, got, err, &warnings, want)
		}
	}
	if _, err := chooseEndpoints([]string{"snapshot", "save", "f"}, []string{"ETCDCTL_DISCOVERY_SRV=example.com"}, []string{down}, io.Discard); err != nil {
		t.Errorf("with an SRV domain: got %v, want no probe", err)
	}
	if _, err := chooseEndpoints([]string{"snapshot", "save", "f"}, nil, []string{down}, io.Discard); err == nil || !strings.Contains(err.Error(), down) {
		t.Errorf("without a running member: got %v, want an error that names the endpoint", err)
	}
}

func TestSnapshotWithoutQuorumUsesTheFurthestVoter(t *testing.T) {
	t.Parallel()
	endpoints := []string{
		fakeMember(t, false, admintypes.Status{Member: "a", AppliedIndex: 7}),
		fakeMember(t, false, admintypes.Status{Member: "b", AppliedIndex: 9, Learner: true}),
		fakeMember(t, false, admintypes.Status{Member: "c", AppliedIndex: 8, CutOff: true}),
	}
	if got, current, err := (memberProbe{}).snapshotSource(endpoints, 0); got != endpoints[2] || current || err != nil {
		t.Errorf("got %s, %t, %v; want %s, not confirmed as current", got, current, err, endpoints[2])
	}
}

func TestSnapshotSkipsCorruptMembers(t *testing.T) {
	t.Parallel()
	alarms := []string{"memberID:11 alarm:NOSPACE ", "memberID:10 alarm:CORRUPT "}
	corrupt := admintypes.Status{Member: admintypes.HexID(10), AppliedIndex: 9, Alarms: alarms}
	intact := admintypes.Status{Member: admintypes.HexID(11), AppliedIndex: 8, Alarms: alarms}
	unaware, denied := admintypes.Status{Member: corrupt.Member, AppliedIndex: 9}, admintypes.Status{Alarms: alarms}
	accuser := admintypes.Status{
		Member: admintypes.HexID(12), Alarms: []string{"memberID:10 alarm:CORRUPT ", "memberID:11 alarm:CORRUPT "},
		Members: []admintypes.StatusMember{{ID: corrupt.Member}, {ID: intact.Member}, {ID: admintypes.HexID(12)}},
	}
	var warnings strings.Builder
	if _, err := chooseEndpoints([]string{"snapshot", "save", "f"}, nil, []string{fakeMember(t, true, intact)}, &warnings); err != nil || !strings.Contains(warnings.String(), "CORRUPT") {
		t.Errorf("got %v and the warnings %q, want a warning about the alarm", err, &warnings)
	}
	for name, c := range map[string]struct {
		quorum  bool
		members []admintypes.Status
		want    error // if nil, the last member is expected
	}{
		"with a quorum":           {true, []admintypes.Status{corrupt, intact}, nil},
		"without a quorum":        {false, []admintypes.Status{corrupt, intact}, nil},
		"missed its own alarm":    {false, []admintypes.Status{unaware, intact}, nil},
		"status denied, no alarm": {false, []admintypes.Status{{}}, nil},
		"status denied":           {true, []admintypes.Status{denied, denied}, errOnlyCorrupt},
		"a majority is named":     {true, []admintypes.Status{accuser}, errOnlyCorrupt},
		"only the corrupt member": {true, []admintypes.Status{corrupt}, errOnlyCorrupt},
	} {
		var endpoints []string
		for _, s := range c.members {
			endpoints = append(endpoints, fakeMember(t, c.quorum, s))
		}
		got, current, err := (memberProbe{}).snapshotSource(endpoints, 0)
		if !errors.Is(err, c.want) || err == nil && (got != endpoints[len(endpoints)-1] || current != c.quorum) {
			t.Errorf("%s: got %s, %t, %v; want the last of %v, %t, %v", name, got, current, err, endpoints, c.quorum, c.want)
		}
	}
}

func TestSnapshotOnKeylessHostWhoseMemberIsDown(t *testing.T) {
	home := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", home)
	check := func(when string) {
		if _, err := CtlEnv("", []string{"snapshot", "save", "f"}, nil); !strings.Contains(cmdutil.HintOf(err), "run the command on another member's host") {
			t.Errorf("%s: got %v with the hint %q, want a hint to use another host", when, err, cmdutil.HintOf(err))
		}
	}
	if _, err := cmdutil.CurrentContext(""); err != nil { // this machine runs no packaged service
		check("without a context")
	}
	testkit.Check(t, contexts.SaveLocal(home, contexts.Context{Name: "aa", Endpoints: []string{contexts.SocketScheme + home + "/s"}}, []byte("ca")))
	check("with a context")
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
