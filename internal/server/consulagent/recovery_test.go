package consulagent_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/consulagent"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// servers is a set of servers that a test stops and starts. Those that run are stopped at its end.
type servers struct {
	t    *testing.T
	runs []*consulRun
}

// newServers configures n servers, of which only the last has bootstrap_expect.
func newServers(t *testing.T, n int) *servers {
	s := &servers{t: t}
	for i := range n {
		c := consulServer(t, fmt.Sprint("s", i))
		c.Consul.Bootstrap = false
		s.runs = append(s.runs, &consulRun{c: c})
	}
	s.runs[n-1].c.Consul.Expect = n
	s.introduce()
	t.Cleanup(func() { s.stop(false, s.runs...) })
	return s
}

// introduce gives each server the present gossip addresses of all.
func (s *servers) introduce() {
	var all []string
	for _, r := range s.runs {
		all = append(all, r.c.Consul.Gossip)
	}
	for _, r := range s.runs {
		r.c.Consul.Retry = all
	}
}

func (s *servers) start(runs ...*consulRun) {
	s.t.Helper()
	for _, r := range runs {
		r.m, r.end = launchConsul(s.t, r.c, false)
	}
}

func (s *servers) stop(leave bool, runs ...*consulRun) {
	for _, r := range runs {
		if r.end != nil {
			r.end(leave)
			r.end = nil
		}
	}
}

// try returns the body of any answer.
func (s *servers) try(r *consulRun, method, path, body string) string {
	req, err := http.NewRequestWithContext(s.t.Context(), method, r.c.Consul.HTTP[0]+"/v1/"+path, strings.NewReader(body))
	check(s.t, err)
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	data, _ := io.ReadAll(resp.Body)
	return strings.TrimSpace(string(data))
}

func (s *servers) put(r *consulRun, key string) {
	s.t.Helper()
	testkit.Until(s.t, r.c.Name+" writes "+key, func() bool { return s.try(r, "PUT", "kv/"+key, "kept") == "true" })
}

// form waits until these servers are the voters of one cluster, at their present addresses, and have the key.
func (s *servers) form(key string, runs ...*consulRun) {
	s.t.Helper()
	for _, r := range runs {
		testkit.Until(s.t, r.c.Name+" is in the cluster", func() bool {
			var config struct {
				Servers []struct{ Voter bool }
			}
			text := s.try(r, "GET", "operator/raft/configuration?stale", "")
			ok := json.Unmarshal([]byte(text), &config) == nil && len(config.Servers) == len(runs) && !strings.Contains(text, `"Voter":false`)
			for _, other := range runs {
				ok = ok && strings.Contains(text, `"`+other.c.Consul.RPC+`"`)
			}
			return ok && s.try(r, "GET", "kv/"+key+"?raw", "") == "kept"
		})

	}
}

// formed returns n running servers that have the key "a".
func formed(t *testing.T, n int) *servers {
	if testing.Short() {
		t.Skip("starts several servers again and again")
	}
	s := newServers(t, n)
	s.start(s.runs...)
	s.put(s.runs[0], "a")
	s.form("a", s.runs...)
	return s
}

func copies(t *testing.T, r *consulRun) int {
	found, err := filepath.Glob(filepath.Join(r.c.DataDir, "replaced-*", "CURRENT"))
	check(t, err)
	return len(found)
}

func peersFile(r *consulRun) string { return filepath.Join(r.c.DataDir, "raft", "peers.json") }

// writePeers lists these servers in the file of each, as the manual says.
func writePeers(t *testing.T, runs ...*consulRun) {
	var entries []string
	for _, r := range runs {
		id, err := os.ReadFile(filepath.Join(r.c.DataDir, "node-id"))
		check(t, err)
		entries = append(entries, fmt.Sprintf(`{"id": %q, "address": %q, "non_voter": false}`, id, r.c.Consul.RPC))
	}
	for _, r := range runs {
		check(t, os.WriteFile(peersFile(r), []byte("["+strings.Join(entries, ",\r\n")+"]"), 0o600))
	}
}

// TestBootstrapExpect: two of three servers answer local questions and nothing else. With the third, all three vote from the beginning.
func TestBootstrapExpect(t *testing.T) {
	t.Parallel()
	s := newServers(t, 3)
	s.start(s.runs[1:]...)
	r := s.runs[1]
	r.m.logs("2 of 3 servers see each other")
	for path, want := range map[string]string{"status/leader": `""`, "status/peers": "[]", "agent/services": "{}"} {
		if got := s.try(r, "GET", path, ""); got != want {
			t.Errorf("%s: %s", path, got)
		}
	}
	if got := s.try(r, "PUT", "kv/early", "x"); got != "No cluster leader" {
		t.Errorf("a write without a cluster: %s", got)
	}
	s.start(s.runs[0])
	s.put(r, "a")
	if got := s.try(r, "GET", "status/peers", ""); strings.Count(got, "127.0.0.1") != 3 {
		t.Errorf("peers at the first write: %s", got)
	}
	for _, r := range s.runs {
		r.m.logs("voters=3")
	}
}

// TestNeverBootstrapsAgain: a server with bootstrap has met a cluster without a leader. It remembers that when it is alone after a restart.
func TestNeverBootstrapsAgain(t *testing.T) {
	t.Parallel()
	s := formed(t, 2)
	old := s.runs[0]
	s.stop(false, s.runs[1])
	testkit.Until(t, "the leader is gone", func() bool { return s.try(old, "GET", "status/leader", "") == `""` })
	fresh := &consulRun{c: consulServer(t, "fresh")}
	fresh.c.Consul.Retry = []string{old.c.Consul.Gossip}
	s.runs = append(s.runs, fresh)
	s.start(fresh)
	fresh.m.logs("has no leader")
	s.stop(false, fresh, old)
	fresh.c.Consul.Retry = nil
	s.start(fresh)
	fresh.m.logs("this server has already seen a cluster")
	s.stop(false, fresh)
	s.introduce()
	s.start(s.runs...)
	s.form("a", s.runs...)
}

// TestAllLeaveAndReturn: the last server to leave keeps the data, and the others wait for it.
func TestAllLeaveAndReturn(t *testing.T) {
	t.Parallel()
	s := formed(t, 3)
	for i, r := range s.runs[:2] {
		s.stop(true, r)
		s.put(s.runs[2], "b")
		s.form("b", s.runs[i+1:]...)
	}
	s.stop(true, s.runs[2])
	s.runs[0].c.Consul.Bootstrap = true
	for range 2 { // a start that no cluster admits sets nothing aside
		s.start(s.runs[:2]...)
		s.runs[0].m.logs("will not bootstrap a new cluster")
		s.stop(false, s.runs...)
	}
	s.start(s.runs...)
	s.form("b", s.runs...)
	for i, want := range []int{1, 1, 0} {
		if got := copies(t, s.runs[i]); got != want {
			t.Errorf("s%d has set %d copies aside, want %d", i, got, want)
		}
	}
}

// TestNewAddresses: all servers start with new ports, and then with the ports of each other.
func TestNewAddresses(t *testing.T) {
	t.Parallel()
	s := formed(t, 3)
	for _, from := range [][]*config.Config{
		{consulServer(t, "x"), consulServer(t, "y"), consulServer(t, "z")},
		{s.runs[1].c, s.runs[2].c, s.runs[0].c},
	} {
		s.stop(false, s.runs...)
		var moved []config.Config
		for _, c := range from {
			own, agent := *c, *c.Consul
			own.Consul = &agent
			moved = append(moved, own)
		}
		for i, r := range s.runs {
			moved[i].Name, moved[i].DataDir = r.c.Name, r.c.DataDir
			*r.c = moved[i]
		}
		s.introduce()
		s.start(s.runs...)
		s.form("a", s.runs...)
	}
}

// TestPeersFile recovers with two survivors, of which the first to start lags. The lost servers then return with their data.
func TestPeersFile(t *testing.T) {
	t.Parallel()
	s := formed(t, 4)
	lagging, newest := s.runs[0], s.runs[1]
	s.stop(false, lagging)
	writePeers(t, lagging)
	s.put(newest, "a")
	s.start(lagging)
	lagging.m.logs("refused because a quorum is running")
	s.form("a", s.runs...)

	s.stop(false, lagging)
	s.put(newest, "b")
	testkit.Until(t, "the newest has the write", func() bool { return s.try(newest, "GET", "kv/b?raw&stale", "") == "kept" })
	s.stop(false, s.runs...)

	check(t, os.WriteFile(peersFile(newest), []byte(`[{"id": "s1"}]`), 0o600))
	own, agent := *newest.c, *newest.c.Consul
	own.Consul = &agent
	if _, err := consulagent.Start(t.Context(), &own, (&member{t: t}).env(), consulagent.Hooks{}); err == nil || !strings.Contains(err.Error(), "peers.json: entry 1: id") {
		t.Fatalf("a malformed file: %v", err)
	}

	writePeers(t, lagging, newest)
	s.start(lagging)
	lagging.m.logs("may have newer data")
	s.start(newest)
	s.form("b", lagging, newest)
	for _, r := range s.runs[:2] {
		if _, err := os.Stat(peersFile(r)); !os.IsNotExist(err) {
			t.Errorf("%s still has the file: %v", r.c.Name, err)
		}
	}
	s.put(lagging, "c")
	s.start(s.runs[2:]...)
	s.form("c", s.runs...)
}

// TestForceFlag keeps the flag in the configuration, as units do. The two lost servers are a quorum of the former cluster when they return.
func TestForceFlag(t *testing.T) {
	t.Parallel()
	s := formed(t, 3)
	sole := s.runs[0]
	s.stop(false, sole)
	sole.c.Bootstrap.ForceNewCluster = true
	own, agent := *sole.c, *sole.c.Consul
	own.Consul = &agent
	a, err := consulagent.Start(t.Context(), &own, (&member{t: t}).env(), consulagent.Hooks{})
	check(t, err)
	if err := a.Wait(); err == nil || !strings.Contains(err.Error(), "another member of the cluster is running") {
		t.Fatalf("beside running servers: %v", err)
	}
	s.stop(false, s.runs...)
	s.start(sole) // as a supervisor would
	sole.m.logs("was refused at an earlier start")
	s.stop(false, sole)
	sole.c.Bootstrap.ForceNewCluster = false
	s.start(sole)
	s.stop(false, sole)
	sole.c.Bootstrap.ForceNewCluster = true
	s.start(sole)
	s.put(sole, "b")
	s.start(s.runs[1:]...)
	s.form("b", s.runs...)
	s.stop(false, sole)
	s.start(sole)
	sole.m.logs("was applied at an earlier start")
	s.form("b", s.runs...)
}
