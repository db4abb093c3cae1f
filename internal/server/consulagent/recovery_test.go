package consulagent_test

import (
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// servers is a set of servers that a test stops and starts. Those that run are stopped at its end.
type servers struct {
	t    *testing.T
	runs []*testAgent
}

// newServers configures n servers, of which only the last has bootstrap_expect.
func newServers(t *testing.T, n int) *servers {
	s := &servers{t: t}
	for i := range n {
		m := inprocess.NewConsul(t, fmt.Sprint("s", i))
		c := m.Config
		c.Consul.Bootstrap = false
		s.runs = append(s.runs, &testAgent{m})
	}
	s.runs[n-1].Config.Consul.Expect = n
	s.introduce()
	return s
}

// introduce gives each server the present gossip addresses of all.
func (s *servers) introduce() {
	var all []string
	for _, r := range s.runs {
		all = append(all, r.Config.Consul.Gossip)
	}
	for _, r := range s.runs {
		r.Config.Consul.Retry = all
	}
}

func (s *servers) start(runs ...*testAgent) {
	s.t.Helper()
	for _, r := range runs {
		r.Launch()
	}
}

func (s *servers) stop(runs ...*testAgent) {
	for _, r := range runs {
		r.Stop()
	}
}

// try returns the body of any answer.
func (s *servers) try(r *testAgent, method, path, body string) string {
	req, err := http.NewRequestWithContext(s.t.Context(), method, r.Config.Consul.HTTP[0]+"/v1/"+path, strings.NewReader(body))
	check(s.t, err)
	req.Close = true
	resp, err := httpClient.Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	data, _ := io.ReadAll(resp.Body)
	return strings.TrimSpace(string(data))
}

func (s *servers) put(r *testAgent, key string) {
	s.t.Helper()
	testkit.Until(s.t, r.Config.Name+" writes "+key, func() bool { return s.try(r, "PUT", "kv/"+key, "kept") == "true" })
}

// form waits until these servers are the voters of one cluster, at their present addresses, and have the key.
func (s *servers) form(key string, runs ...*testAgent) {
	s.t.Helper()
	inprocess.Settle(runs...)
	for _, r := range runs {
		testkit.Eventually(s.t, r.Config.Name+" has all addresses and the key "+key, func() error {
			text := s.try(r, "GET", "operator/raft/configuration?stale", "")
			ok := strings.Count(text, `"Voter":true`) == len(runs) && !strings.Contains(text, `"Voter":false`)
			for _, other := range runs {
				ok = ok && strings.Contains(text, `"`+other.Config.Consul.RPC+`"`)
			}
			if !ok {
				return fmt.Errorf("got the configuration %s, want %d voters at their present addresses", text, len(runs))
			}
			if got := s.try(r, "GET", "kv/"+key+"?raw", ""); got != "kept" {
				return fmt.Errorf("got the value %q, want kept", got)
			}
			return nil
		})

	}
}

// formed returns n running servers that have the key "a".
func formed(t *testing.T, n int) *servers {
	s := newServers(t, n)
	inprocess.Start(s.runs...)
	s.put(s.runs[0], "a")
	s.form("a", s.runs...)
	return s
}

func copies(t *testing.T, r *testAgent) int {
	found, err := filepath.Glob(filepath.Join(r.Config.DataDir, "replaced-*", "CURRENT"))
	check(t, err)
	return len(found)
}

func peersFile(r *testAgent) string { return filepath.Join(r.Config.DataDir, "raft", "peers.json") }

// writePeers lists these servers in the file of each, as the manual says.
func writePeers(t *testing.T, runs ...*testAgent) {
	var entries []string
	for _, r := range runs {
		id, err := os.ReadFile(filepath.Join(r.Config.DataDir, "node-id"))
		check(t, err)
		entries = append(entries, fmt.Sprintf(`{"id": %q, "address": %q, "non_voter": false}`, id, r.Config.Consul.RPC))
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
	r.AwaitLog("2 of 3 servers see each other")
	for path, want := range map[string]string{"status/leader": `""`, "status/peers": "[]", "agent/services": "{}"} {
		if got := s.try(r, "GET", path, ""); got != want {
			t.Errorf("%s: %s", path, got)
		}
	}
	if got := s.try(r, "PUT", "kv/early", "x"); got != "No cluster leader" {
		t.Errorf("a write without a cluster: %s", got)
	}
	s.runs[0].Launch()
	s.put(r, "a")
	if got := s.try(r, "GET", "status/peers", ""); strings.Count(got, "127.0.0.1") != 3 {
		t.Errorf("peers at the first write: %s", got)
	}
	for _, r := range s.runs {
		r.AwaitLog("voters=3")
	}
}

// TestNeverBootstrapsAgain: a server with bootstrap has met a cluster without a leader. It remembers that when it is alone after a restart.
func TestNeverBootstrapsAgain(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := formed(t, 2)
	old := s.runs[0]
	s.runs[1].Stop()
	testkit.Until(t, "the leader is gone", func() bool { return s.try(old, "GET", "status/leader", "") == `""` })
	fresh := &testAgent{inprocess.NewConsul(t, "fresh")}
	fresh.Config.Consul.Retry = []string{old.Config.Consul.Gossip}
	s.runs = append(s.runs, fresh)
	fresh.Launch()
	fresh.AwaitLog("has no leader")
	s.stop(fresh, old)
	fresh.Config.Consul.Retry = nil
	fresh.Launch()
	fresh.AwaitLog("this server has already seen a cluster")
	fresh.Stop()
	s.introduce()
	s.start(s.runs...)
	s.form("a", s.runs...)
}

// TestAllLeaveAndReturn: the last server to leave keeps the data, and the others wait for it.
func TestAllLeaveAndReturn(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := formed(t, 3)
	for i, r := range s.runs[:2] {
		r.Leave()
		s.put(s.runs[2], "b")
		s.form("b", s.runs[i+1:]...)
	}
	s.runs[2].Leave()
	s.runs[0].Config.Consul.Bootstrap = true
	for range 2 { // a start that no cluster admits sets nothing aside
		s.start(s.runs[:2]...)
		s.runs[0].AwaitLog("will not bootstrap a new cluster")
		s.stop(s.runs...)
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
	testkit.Slow(t)
	t.Parallel()
	s := formed(t, 3)
	for _, from := range [][]*config.Config{
		{inprocess.NewConsul(t, "x").Config, inprocess.NewConsul(t, "y").Config, inprocess.NewConsul(t, "z").Config},
		{s.runs[1].Config, s.runs[2].Config, s.runs[0].Config},
	} {
		s.stop(s.runs...)
		var moved []config.Config
		for _, c := range from {
			own, agent := *c, *c.Consul
			own.Consul = &agent
			moved = append(moved, own)
		}
		for i, r := range s.runs {
			moved[i].Name, moved[i].DataDir = r.Config.Name, r.Config.DataDir
			*r.Config = moved[i]
		}
		s.introduce()
		s.start(s.runs...)
		s.form("a", s.runs...)
	}
}

// TestPeersFile recovers with two survivors, of which the first to start lags. The lost servers then return with their data.
func TestPeersFile(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := formed(t, 4)
	lagging, newest := s.runs[0], s.runs[1]
	lagging.Stop()
	writePeers(t, lagging)
	s.put(newest, "a")
	lagging.Launch()
	lagging.AwaitLog("refused because a quorum is running")
	s.form("a", s.runs...)

	lagging.Stop()
	s.put(newest, "b")
	testkit.Until(t, "the newest has the write", func() bool { return s.try(newest, "GET", "kv/b?raw&stale", "") == "kept" })
	s.stop(s.runs...)

	check(t, os.WriteFile(peersFile(newest), []byte(`[{"id": "s1"}]`), 0o600))
	newest.StartFails("peers.json: entry 1: id")

	writePeers(t, lagging, newest)
	lagging.Launch()
	lagging.AwaitLog("may have newer data")
	newest.Launch()
	s.form("b", lagging, newest)
	for _, r := range s.runs[:2] {
		if _, err := os.Stat(peersFile(r)); !os.IsNotExist(err) {
			t.Errorf("%s still has the file: %v", r.Config.Name, err)
		}
	}
	s.put(lagging, "c")
	s.start(s.runs[2:]...)
	s.form("c", s.runs...)
}

// TestForceFlag keeps the flag in the configuration, as units do. The two lost servers are a quorum of the former cluster when they return.
func TestForceFlag(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := formed(t, 3)
	sole := s.runs[0]
	sole.Stop()
	sole.Config.Bootstrap.ForceNewCluster = true
	sole.Launch()
	if err := sole.Wait(); err == nil || !strings.Contains(err.Error(), "another member of the cluster is running") {
		t.Fatalf("beside running servers: %v", err)
	}
	s.stop(s.runs...)
	sole.Launch() // as a supervisor would
	sole.AwaitLog("was refused at an earlier start")
	sole.Stop()
	sole.Config.Bootstrap.ForceNewCluster = false
	sole.Launch()
	sole.Stop()
	sole.Config.Bootstrap.ForceNewCluster = true
	sole.Launch()
	s.put(sole, "b")
	s.start(s.runs[1:]...)
	s.form("b", s.runs...)
	sole.Stop()
	sole.Launch()
	sole.AwaitLog("was applied at an earlier start")
	s.form("b", s.runs...)
}

func TestRecoveryDoesNotMistakeFailedHandshakeForSilence(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	files := func() config.ConsulTLS {
		ca := testca.New(t, "servers")
		server := ca.Issue("server.dc1.consul", func(c *x509.Certificate) { c.DNSNames = append(c.DNSNames, c.Subject.CommonName) })
		return config.ConsulTLS{CAFile: ca.CertFile(), CertFile: server.CertFile(), KeyFile: server.KeyFile(), VerifyIncoming: true, VerifyOutgoing: true, ServerName: "server.dc1.consul"}
	}
	use := func(r *testAgent, files config.ConsulTLS) {
		c, scheme := r.Config, "http://"
		if files.Given() {
			scheme = "https://"
		}
		c.Consul.RPCFiles, c.Listen.Peer = files, config.MustURLs(scheme+c.Consul.RPC)
		c.Advertise.Peer = c.Listen.Peer
	}
	for name, c := range map[string]struct{ cluster, survivor config.ConsulTLS }{
		"another CA":                {files(), files()},
		"only the cluster has TLS":  {cluster: files()},
		"only the survivor has TLS": {survivor: files()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServers(t, 2)
			for _, r := range s.runs {
				use(r, c.cluster)
			}
			inprocess.Start(s.runs...)
			sole := s.runs[0]
			s.put(sole, "a")
			sole.Stop()
			use(sole, c.survivor)
			sole.Config.Bootstrap.ForceNewCluster = true
			sole.Launch()
			if err := sole.Wait(); err == nil || !strings.Contains(err.Error(), "another member of the cluster is running") {
				t.Fatalf("got %v, want a refusal", err)
			}
			sole.Config.Bootstrap.ForceNewCluster = false
			writePeers(t, sole)
			sole.Launch()
			sole.AwaitLog("which this member cannot identify")
			s.runs[1].Stop()
			s.form("a", sole)
		})
	}
}
