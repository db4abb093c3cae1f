package clients

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

const (
	configuredKey = "X4SYOinf2pTAcAHRhpj7dA=="
	rotatedKey    = "AAECAwQFBgcICQoLDA0ODw=="
	initialToken  = "3f0c9a57-6b1e-4d28-a7c4-90e5d1b2f683"
)

// migration is a cluster that follows docs/guides/migrating-from-consul.md.
type migration struct {
	*site
	hosts       []*clustertest.Host // three servers, then two client agents
	autoEncrypt bool                // also selects a management token in the configuration
}

// TestConsulMigration migrates five agents of Consul 1.7.3, and rolls back. Consul is in PATH, or at
// the path in CONSUL_BIN.
func TestConsulMigration(t *testing.T) {
	needsRealPrograms(t)
	for name, autoEncrypt := range map[string]bool{"certificate files": false, "auto_encrypt": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMigration(t, autoEncrypt)
			m.startConsul()
			m.fill()
			before := m.settled()
			m.migrate(false)
			m.expect("after the migration", before)
			m.expectLock()
			m.expectServiceTokens()

			m.on(m.hosts[3]).must("PUT /v1/kv/later", "from Holdfast", nil)
			m.rollBack()
			m.expect("after the rollback", before)
			m.on(m.hosts[4]).must("PUT /v1/agent/service/register", object{"Name": "late"}, nil)
			before = m.settled()
			m.migrate(true)
			m.expect("after the second migration", before)

			m.on(m.hosts[4]).must("PUT /v1/agent/service/deregister/late", nil, nil)
			before = m.settled()
			m.stop(m.hosts[3:])
			m.run(m.hosts[3], m.documented("rm -rf"))
			m.startAll(m.hosts[3:], m.documented("consul agent"))
			m.expect("after a restart with and without Consul's files", before)
			if got := m.value("later"); got != "from Holdfast" {
				t.Errorf("the KV entry that was written before the rollback is %q, want %q", got, "from Holdfast")
			}
		})
	}
}

func newMigration(t *testing.T, autoEncrypt bool) *migration {
	c := clustertest.New(t, clustertest.Consul, 3)
	c.CA, c.GossipKey = nil, configuredKey // the certificates come from `consul tls`
	m := &migration{site: &site{Cluster: c, t: t}, autoEncrypt: autoEncrypt}
	m.hosts = append(slices.Clone(c.Members), c.NewAgent("client1"), c.NewAgent("client2"))
	consul := fixture.Program(t, cmp.Or(os.Getenv("CONSUL_BIN"), "consul"))
	check(t, os.Symlink(clustertest.Link(t, consul, "consul"), c.Path("consul")))
	check(t, os.Symlink(clustertest.Binary(t), c.Path("holdfast")))
	t.Log(m.run(c.Admin, "consul version"))
	m.run(c.Admin, "consul tls ca create; for role in server server server client client; do consul tls cert create -$role; done")
	for i, h := range m.hosts {
		acl, role := object{"enabled": true, "default_policy": "deny", "enable_token_persistence": true}, "client"
		h.Config = object{
			"enable_script_checks": true, "acl": acl, "performance": object{"raft_multiplier": 2}, "autopilot": nil,
			"ca_file": c.Path("consul-agent-ca.pem"), "verify_outgoing": true, "verify_server_hostname": true,
		}
		if i < 3 {
			role, h.Config["auto_encrypt"] = "server", object{"allow_tls": autoEncrypt}
		}
		if i < 3 || !autoEncrypt {
			files := c.Path(fmt.Sprintf("dc1-%s-consul-%d", role, i%3))
			maps.Copy(h.Config, object{"cert_file": files + ".pem", "key_file": files + "-key.pem", "verify_incoming": true})
		}
		switch {
		case autoEncrypt && i < 3:
			acl["tokens"] = object{"master": initialToken}
		case autoEncrypt: // Consul enrolls before it serves HTTP, at the join address and its own server port
			h.Config["auto_encrypt"], acl["tokens"] = object{"tls": true}, object{"agent": initialToken}
			h.Config["ports"] = object{
				"http": h.Port(clustertest.ConsulHTTP), "serf_lan": h.Port(clustertest.Gossip), "server": c.Members[0].Port(clustertest.Peer), "dns": -1, "serf_wan": -1,
			}
		}
		check(t, os.Mkdir(h.Path("consul.d"), 0o700))
		check(t, os.Rename(h.WriteConfig(), h.Path("consul.d", "agent.json")))
	}
	return m
}

// on directs the following requests to h.
func (m *migration) on(h *clustertest.Host) *site {
	m.agent = h
	return m.site
}

// documented returns the first block of commands in the guide that contains text.
func (m *migration) documented(text string) string {
	page, err := os.ReadFile("../../docs/guides/migrating-from-consul.md")
	check(m.t, err)
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			return strings.TrimSpace(block[1])
		}
	}
	m.t.Fatalf("the guide has no command with %q", text)
	return ""
}

// shell starts commands with the directories and the address of h.
func (m *migration) shell(h *clustertest.Host, commands string) *testkit.Process {
	commands = strings.NewReplacer("/etc/consul.d", h.Path("consul.d"), "/opt/consul", h.DataDir).Replace(commands)
	return testkit.Spawn(m.t, m.on(h).client(m.Token, "bash", "-eo", "pipefail", "-c", "PATH=$HOME:$PATH\n"+commands))
}

func (m *migration) run(h *clustertest.Host, commands string) string {
	m.t.Helper()
	p := m.shell(h, commands)
	check(m.t, outcome(p))
	return p.Log.String()
}

// startAll starts agents, and waits until they know a leader.
func (m *migration) startAll(hosts []*clustertest.Host, command string) {
	for _, h := range hosts {
		h.Process = m.shell(h, "exec "+command)
	}
	for _, h := range hosts {
		testkit.Until(m.t, h.Name+" knows a leader", func() bool {
			if !h.Running() {
				// On a busy host, a client agent of Consul 1.7.3 can panic in a race at its start.
				if !h.Log.Contains("consul.(*Client).monitorACLMode") {
					m.t.Fatalf("%s has exited", h.Name)
				}
				h.Process = m.shell(h, "exec "+command)
			}
			var leader string
			var err error
			m.as(h, "", func() { err = h.Call(clustertest.ConsulHTTP, "GET /v1/status/leader", nil, &leader) })
			return err == nil && leader != ""
		})
	}
}

// as calls f, whose requests go to h with the given token.
func (m *migration) as(h *clustertest.Host, token string, f func()) {
	defer func(previous string) { m.Token = previous }(m.Token)
	m.agent, m.Token = h, token
	f()
}

func (m *migration) startConsul() {
	m.startAll(m.hosts[:3], "consul agent -config-dir /etc/consul.d")
	m.startAll(m.hosts[3:], "consul agent -config-dir /etc/consul.d")
}

func (m *migration) stop(hosts []*clustertest.Host) {
	for _, h := range hosts {
		if !h.Running() {
			m.t.Fatalf("%s has exited, want it to be running", h)
		}
		h.Signal(syscall.SIGTERM)
	}
	for _, h := range hosts {
		_ = h.Wait() // an agent that does not leave gracefully exits with status 1
	}
}

// fill gives Consul state that is in no configuration file.
func (m *migration) fill() {
	if m.autoEncrypt {
		m.Token = initialToken
	} else {
		m.bootstrapACLs()
	}
	for _, h := range m.hosts {
		testkit.Eventually(m.t, h.Name+" has left the legacy ACL mode", func() error { return h.Call(clustertest.ConsulHTTP, "GET /v1/acl/policies", nil, nil) })
	}
	web := m.token("web", []string{`service "web" { policy = "write" }`})
	reader := m.token("reader", []string{`key "public" { policy = "read" }`})
	for _, h := range m.hosts {
		m.on(h).must("PUT /v1/agent/token/agent", object{"Token": m.token(h.Name, agentRules(h.Name))}, nil)
		m.must("PUT /v1/agent/token/default", object{"Token": reader}, nil)
		service := object{
			"ID": "web1", "Name": "web", "Address": "127.0.0.1", "Port": 80, "Tags": []string{h.Name}, "Meta": object{"zone": "a"}, "Weights": object{"Passing": 3, "Warning": 2},
			"Checks": []object{{"CheckID": "beat", "TTL": "1h", "Notes": "a note"}, {"HTTP": h.URL(clustertest.ConsulHTTP) + "/v1/status/leader", "Interval": "1s"}},
		}
		m.as(h, web, func() { m.must("PUT /v1/agent/service/register", service, nil) })
		m.must("PUT /v1/agent/check/warn/beat?note=slow", nil, nil)
		m.must("PUT /v1/agent/check/register", object{"Name": "script", "Args": []string{"true"}, "Interval": "1s"}, nil)
	}
	m.on(m.hosts[4]).must("PUT /v1/agent/maintenance?enable=true&reason=disk", nil, nil)
	m.on(m.hosts[3]).must("PUT /v1/agent/service/maintenance/web1?enable=true&reason=deployment", nil, nil)
	m.must("PUT /v1/kv/public", "for all", nil)
	var session struct{ ID string }
	testkit.Eventually(m.t, "a session exists", func() error { return m.agent.Call(clustertest.ConsulHTTP, "PUT /v1/session/create", nil, &session) })
	m.must("PUT /v1/kv/lock?acquire="+session.ID, session.ID, nil)
	// Gossip does not guarantee that a query reaches every agent, so Consul's steps may need repeating.
	for _, step := range []string{"-install " + rotatedKey, "-use " + rotatedKey, "-remove " + configuredKey} {
		testkit.Eventually(m.t, "all agents confirm keyring "+step, func() error { return outcome(m.shell(m.hosts[0], "consul keyring "+step)) })
	}
}

func (m *migration) expectLock() {
	var lock []struct {
		Session string
		Value   []byte
	}
	if m.must("GET /v1/kv/lock", nil, &lock); lock[0].Session != string(lock[0].Value) {
		m.t.Errorf("the lock is held by %q, want %q", lock[0].Session, lock[0].Value)
	}
}

// migrate follows the numbered steps of the guide.
func (m *migration) migrate(again bool) {
	start := m.documented("consul agent")
	for _, h := range m.hosts {
		m.run(h, m.documented("validate"))
	}
	// With TLS, a follower of Consul 1.7.3 sometimes fails to relay a snapshot.
	m.run(m.Leader(), m.documented("save consul.snap"))
	m.stop(m.hosts[:3])
	m.stop(m.hosts[3:])
	for i, h := range m.hosts {
		if i < 3 {
			m.run(h, m.documented("raft /opt/consul/raft.consul"))
		}
		if again {
			m.moveOutdatedFiles(h, outcome(m.shell(h, "exec "+start)))
		}
	}
	m.startAll(m.hosts[:3], start)
	token := m.documented("acl bootstrap")
	if m.autoEncrypt {
		token = "TOKEN=" + initialToken
	}
	m.t.Log(m.run(m.hosts[0], token+"\n"+m.documented("restore consul.snap")))
	m.startAll(m.hosts[3:], start)
	m.t.Log(m.run(m.hosts[3], m.documented("consul members")))
}

// moveOutdatedFiles follows the hint of an agent that has refused to start after a rollback.
func (m *migration) moveOutdatedFiles(h *clustertest.Host, refusal error) {
	names := regexp.MustCompile(`out of the data directory: ([\w .-]+)`).FindStringSubmatch(fmt.Sprint(refusal))
	if names == nil {
		m.t.Fatalf("%s after a rollback: %v", h.Name, refusal)
	}
	aside := m.t.TempDir()
	for name := range strings.FieldsSeq(names[1]) {
		check(m.t, os.Rename(filepath.Join(h.DataDir, name), filepath.Join(aside, name)))
	}
}

func (m *migration) rollBack() {
	m.run(m.hosts[0], m.documented("save holdfast.snap"))
	m.stop(m.hosts)
	for _, h := range m.hosts[:3] {
		m.run(h, m.documented("raft.consul /opt/consul/raft"))
	}
	m.startConsul()
	m.run(m.hosts[0], m.documented("restore holdfast.snap"))
	if m.autoEncrypt {
		m.stop(m.hosts[:3])
		m.stop(m.hosts[3:])
		m.startConsul()
	}
}

type serviceState struct {
	Service, Address string
	Port             int
	Tags             []string
	Meta             map[string]string
	Weights          struct{ Passing, Warning int }
}

type checkState struct{ CheckID, Name, Status, Notes, ServiceID string }

// describe returns the state of an agent. It fails until its probes pass and the catalog agrees.
func (m *migration) describe(h *clustertest.Host) (string, error) {
	var node struct {
		Node     struct{ ID string }
		Services map[string]serviceState
	}
	var services map[string]serviceState
	var checks map[string]checkState
	var health []checkState
	var rings []struct{ Keys map[string]int }
	for path, answer := range (object{"agent/services": &services, "agent/checks": &checks, "catalog/node/" + h.Name: &node, "health/node/" + h.Name: &health}) {
		if err := h.Call(clustertest.ConsulHTTP, "GET /v1/"+path, nil, answer); err != nil {
			return "", err
		}
	}
	if err := m.hosts[0].Call(clustertest.ConsulHTTP, "GET /v1/operator/keyring", nil, &rings); err != nil { // Consul requires a server
		return "", err
	}
	delete(node.Services, "consul")
	health = slices.DeleteFunc(health, func(c checkState) bool { return c.CheckID == "serfHealth" && c.Status == "passing" })
	var defaultTokenApplies bool
	m.as(h, "", func() { defaultTokenApplies = m.value("public") == "for all" && m.value("lock") == "" })
	ok := fmt.Sprint(services) == fmt.Sprint(node.Services) && len(health) == len(checks) &&
		!slices.ContainsFunc(health, func(c checkState) bool { return c != checks[c.CheckID] }) &&
		checks["script"].Status == "passing" && checks["service:web1:2"].Status == "passing" &&
		len(rings) == 1 && maps.Equal(rings[0].Keys, map[string]int{rotatedKey: len(m.hosts)}) &&
		defaultTokenApplies
	if !ok {
		return "", errors.New(fmt.Sprintln(services, checks, node, health, rings, defaultTokenApplies))
	}
	return fmt.Sprintln(h.Name, node.Node.ID, services, checks), nil
}

// settled waits until the catalog agrees with every agent, and returns the state of the agents.
func (m *migration) settled() (all string) {
	for _, h := range m.hosts {
		h.Eventually("the catalog agrees with "+h.Name, func() error {
			text, err := m.describe(h)
			all += text
			return err
		})
	}
	return all
}

func (m *migration) expect(when, want string) {
	if got := m.settled(); got != want {
		m.t.Fatalf("%s:\n%s\nwant:\n%s", when, got, want)
	}
	m.t.Log("all agents have their registrations", when)
}

// expectServiceTokens checks that each agent can write its service to the catalog again, which only
// the service's own token permits. Setting any agent token starts a full sync.
func (m *migration) expectServiceTokens() {
	for _, h := range m.hosts {
		m.on(h).must("PUT /v1/catalog/deregister", object{"Node": h.Name, "ServiceID": "web1"}, nil)
		m.must("PUT /v1/agent/token/replication", object{"Token": ""}, nil)
	}
	m.settled()
}
