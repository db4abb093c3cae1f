package clients

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	configuredKey = "X4SYOinf2pTAcAHRhpj7dA=="
	rotatedKey    = "AAECAwQFBgcICQoLDA0ODw=="
	initialToken  = "3f0c9a57-6b1e-4d28-a7c4-90e5d1b2f683"
)

// migration is a cluster that follows docs/guides/migrating-from-consul.md.
type migration struct {
	*site
	hosts       []*host // three servers, then two client agents
	autoEncrypt bool    // also selects a management token in the configuration
	serverPort  int     // the RPC port of the first server
}

type host struct {
	name  string
	http  int
	agent *process
}

// TestConsulMigration is `make test-consul-migration`.
func TestConsulMigration(t *testing.T) {
	if os.Getenv("HOLDFAST_MIGRATE_FROM") == "" {
		t.Skip("`make test-consul-migration` runs it")
	}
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

			m.on(m.hosts[3]).must(http.MethodPut, "kv/later", "from Holdfast", nil)
			m.rollBack()
			m.expect("after the rollback", before)
			m.on(m.hosts[4]).must(http.MethodPut, "agent/service/register", object{"Name": "late"}, nil)
			before = m.settled()
			m.migrate(true)
			m.expect("after the second migration", before)

			m.on(m.hosts[4]).must(http.MethodPut, "agent/service/deregister/late", nil, nil)
			before = m.settled()
			m.stop(m.hosts[3:])
			m.run(m.hosts[3], m.documented("rm -rf"))
			m.startAll(m.hosts[3:], m.documented("consul agent"))
			m.expect("after a restart with and without Consul's files", before)
			if got := m.value("later"); got != "from Holdfast" {
				t.Errorf("the KV entry that was written before the rollback is %q", got)
			}
		})
	}
}

func newMigration(t *testing.T, autoEncrypt bool) *migration {
	m := &migration{site: &site{t: t, dir: t.TempDir()}, autoEncrypt: autoEncrypt}
	for name, variable := range map[string]string{"consul": "HOLDFAST_MIGRATE_FROM", "holdfast": "HOLDFAST_BIN"} {
		program, err := exec.LookPath(os.Getenv(variable))
		check(t, err)
		check(t, os.Symlink(program, m.path(name)))
	}
	t.Cleanup(func() {
		for _, h := range m.hosts {
			if t.Failed() && h.agent != nil {
				t.Logf("%s:\n%s", h.name, tail(h.agent.log.String()))
			}
		}
	})
	t.Log(m.run(&host{}, "consul version"))
	m.run(&host{}, "consul tls ca create; for role in server server server client client; do consul tls cert create -$role; done")
	var join []string
	for i, name := range []string{"server1", "server2", "server3", "client1", "client2"} {
		h, gossip := &host{name: name, http: testkit.FreePort(t)}, testkit.FreePort(t)
		files := m.path(fmt.Sprintf("dc1-%s-consul-%d", name[:6], i%3))
		acl := object{"enabled": true, "default_policy": "deny", "enable_token_persistence": true}
		c := object{
			"node_name": name, "data_dir": m.path(name), "bind_addr": "127.0.0.1", "retry_join": join, "retry_interval": "1s",
			"disable_update_check": true, "enable_script_checks": true, "encrypt": configuredKey, "acl": acl, "performance": object{"raft_multiplier": 2},
			"ca_file": m.path("consul-agent-ca.pem"), "verify_outgoing": true, "verify_server_hostname": true,
			"ports": object{"http": h.http, "serf_lan": gossip, "server": testkit.FreePort(t), "dns": -1, "serf_wan": -1},
		}
		if i < 3 || !autoEncrypt {
			maps.Copy(c, object{"cert_file": files + ".pem", "key_file": files + "-key.pem", "verify_incoming": true})
		}
		if i < 3 {
			maps.Copy(c, object{"server": true, "bootstrap_expect": 3, "auto_encrypt": object{"allow_tls": autoEncrypt}})
			join = append(join, fmt.Sprint("127.0.0.1:", gossip))
		}
		if i == 0 {
			m.serverPort = c["ports"].(object)["server"].(int)
		}
		switch {
		case autoEncrypt && i < 3:
			acl["tokens"] = object{"master": initialToken}
		case autoEncrypt: // Consul enrolls before it serves HTTP, at the join address and its own server port
			c["auto_encrypt"], acl["tokens"] = object{"tls": true}, object{"agent": initialToken}
			c["ports"].(object)["server"] = m.serverPort
		}
		check(t, os.Mkdir(m.path(name+".d"), 0o700))
		m.writeJSON(name+".d/agent.json", c)
		m.hosts = append(m.hosts, h)
	}
	return m
}

// on directs the following requests to h.
func (m *migration) on(h *host) *site {
	m.port = h.http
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
func (m *migration) shell(h *host, commands string) *process {
	commands = strings.NewReplacer("/etc/consul.d", m.path(h.name+".d"), "/opt/consul", m.path(h.name)).Replace(commands)
	return m.start(m.on(h).client(m.management, "bash", "-eo", "pipefail", "-c", "PATH=$HOME:$PATH\n"+commands))
}

func (m *migration) run(h *host, commands string) string {
	m.t.Helper()
	p := m.shell(h, commands)
	check(m.t, m.wait(p))
	return p.log.String()
}

// startAll starts agents, and waits until they know a leader.
func (m *migration) startAll(hosts []*host, command string) {
	for _, h := range hosts {
		h.agent = m.shell(h, "exec "+command)
	}
	for _, h := range hosts {
		m.await(h.name+" knows a leader", func() bool {
			if h.agent.exited() {
				// On a busy host, a client agent of Consul 1.7.3 can panic in a race at its start.
				if !strings.Contains(h.agent.log.String(), "consul.(*Client).monitorACLMode") {
					m.t.Fatalf("%s has exited", h.name)
				}
				h.agent = m.shell(h, "exec "+command)
			}
			var leader string
			return m.as(h, "").call(http.MethodGet, "status/leader", nil, &leader) == nil && leader != ""
		})
	}
}

// as returns a site that sends requests to h with the given token.
func (m *migration) as(h *host, token string) *site {
	return &site{t: m.t, port: h.http, management: token}
}

func (m *migration) startConsul() {
	m.startAll(m.hosts[:3], "consul agent -config-dir /etc/consul.d")
	m.startAll(m.hosts[3:], "consul agent -config-dir /etc/consul.d")
}

func (m *migration) stop(hosts []*host) {
	for _, h := range hosts {
		check(m.t, h.agent.Process.Signal(syscall.SIGTERM))
	}
	for _, h := range hosts {
		m.await(h.name+" exits", h.agent.exited)
	}
}

// fill gives Consul state that is in no configuration file.
func (m *migration) fill() {
	const put = http.MethodPut
	first := struct{ SecretID string }{initialToken}
	m.await("ACLs are bootstrapped", func() bool { return m.autoEncrypt || m.on(m.hosts[0]).call(put, "acl/bootstrap", nil, &first) == nil })
	m.management = first.SecretID
	for _, h := range m.hosts {
		m.await(h.name+" has left the legacy ACL mode", func() bool { return m.on(h).call(http.MethodGet, "acl/policies", nil, nil) == nil })
	}
	web := m.token("web", []string{`service "web" { policy = "write" }`})
	reader := m.token("reader", []string{`key "public" { policy = "read" }`})
	for _, h := range m.hosts {
		m.on(h).must(put, "agent/token/agent", object{"Token": m.token(h.name, agentRules(h.name))}, nil)
		m.must(put, "agent/token/default", object{"Token": reader}, nil)
		m.as(h, web).must(put, "agent/service/register", object{
			"ID": "web1", "Name": "web", "Address": "127.0.0.1", "Port": 80, "Tags": []string{h.name}, "Meta": object{"zone": "a"}, "Weights": object{"Passing": 3, "Warning": 2},
			"Checks": []object{{"CheckID": "beat", "TTL": "1h", "Notes": "a note"}, {"HTTP": "http://" + m.address() + "/v1/status/leader", "Interval": "1s"}},
		}, nil)
		m.must(put, "agent/check/warn/beat?note=slow", nil, nil)
		m.must(put, "agent/check/register", object{"Name": "script", "Args": []string{"true"}, "Interval": "1s"}, nil)
	}
	m.on(m.hosts[4]).must(put, "agent/maintenance?enable=true&reason=disk", nil, nil)
	m.on(m.hosts[3]).must(put, "agent/service/maintenance/web1?enable=true&reason=deployment", nil, nil)
	m.must(put, "kv/public", "for all", nil)
	var session struct{ ID string }
	m.await("a session exists", func() bool { return m.call(put, "session/create", nil, &session) == nil })
	m.must(put, "kv/lock?acquire="+session.ID, session.ID, nil)
	// Gossip does not guarantee that a query reaches every agent, so Consul's steps may need repeating.
	for _, step := range []string{"-install " + rotatedKey, "-use " + rotatedKey, "-remove " + configuredKey} {
		m.await("all agents confirm keyring "+step, func() bool { return m.wait(m.shell(m.hosts[0], "consul keyring "+step)) == nil })
	}
}

func (m *migration) expectLock() {
	var lock []struct {
		Session string
		Value   []byte
	}
	if m.must(http.MethodGet, "kv/lock", nil, &lock); lock[0].Session != string(lock[0].Value) {
		m.t.Errorf("the lock is held by %q", lock[0].Session)
	}
}

// migrate follows the numbered steps of the guide.
func (m *migration) migrate(again bool) {
	start := m.documented("consul agent")
	for _, h := range m.hosts {
		m.run(h, m.documented("validate"))
	}
	m.run(m.hosts[0], m.documented("save consul.snap"))
	m.stop(m.hosts[:3])
	m.stop(m.hosts[3:])
	for i, h := range m.hosts {
		if i < 3 {
			m.run(h, m.documented("raft /opt/consul/raft.consul"))
		}
		if again {
			m.moveOutdatedFiles(h, m.wait(m.shell(h, "exec "+start)))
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
func (m *migration) moveOutdatedFiles(h *host, refusal error) {
	names := regexp.MustCompile(`out of the data directory: ([\w .-]+)`).FindStringSubmatch(fmt.Sprint(refusal))
	if names == nil {
		m.t.Fatalf("%s after a rollback: %v", h.name, refusal)
	}
	aside := m.t.TempDir()
	for name := range strings.FieldsSeq(names[1]) {
		check(m.t, os.Rename(filepath.Join(m.path(h.name), name), filepath.Join(aside, name)))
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

// describe returns the state of an agent. ok is false until its probes pass and the catalog agrees.
func (m *migration) describe(h *host) (text string, ok bool) {
	var node struct {
		Node     struct{ ID string }
		Services map[string]serviceState
	}
	var services map[string]serviceState
	var checks map[string]checkState
	var health []checkState
	var rings []struct{ Keys map[string]int }
	for path, answer := range (object{"agent/services": &services, "agent/checks": &checks, "catalog/node/" + h.name: &node, "health/node/" + h.name: &health}) {
		if err := m.on(h).call(http.MethodGet, path, nil, answer); err != nil {
			return err.Error(), false
		}
	}
	if err := m.on(m.hosts[0]).call(http.MethodGet, "operator/keyring", nil, &rings); err != nil { // Consul requires a server
		return err.Error(), false
	}
	delete(node.Services, "consul")
	health = slices.DeleteFunc(health, func(c checkState) bool { return c.CheckID == "serfHealth" && c.Status == "passing" })
	ok = fmt.Sprint(services) == fmt.Sprint(node.Services) && len(health) == len(checks) &&
		!slices.ContainsFunc(health, func(c checkState) bool { return c != checks[c.CheckID] }) &&
		checks["script"].Status == "passing" && checks["service:web1:2"].Status == "passing" &&
		len(rings) == 1 && maps.Equal(rings[0].Keys, map[string]int{rotatedKey: len(m.hosts)}) &&
		m.as(h, "").value("public") == "for all" && m.as(h, "").value("lock") == ""
	if !ok {
		return fmt.Sprintln(services, checks, node, health, rings), false
	}
	return fmt.Sprintln(h.name, node.Node.ID, services, checks), true
}

// settled waits until the catalog agrees with every agent, and returns the state of the agents.
func (m *migration) settled() (all string) {
	var text string
	defer func() {
		if m.t.Failed() {
			m.t.Log(text)
		}
	}()
	for _, h := range m.hosts {
		m.await(h.name+" has settled", func() (ok bool) {
			text, ok = m.describe(h)
			return ok
		})
		all += text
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
		m.on(h).must(http.MethodPut, "catalog/deregister", object{"Node": h.name, "ServiceID": "web1"}, nil)
		m.must(http.MethodPut, "agent/token/replication", object{"Token": ""}, nil)
	}
	m.settled()
}
