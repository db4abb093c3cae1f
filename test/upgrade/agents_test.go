package upgrade

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// pool is a rolling cluster with client agents, which are set up as the release documents it.
type pool struct {
	*rolling
	agents    map[string]*Server
	agentArgs map[string][]string
}

// TestRollingAgents upgrades three members and their agents from the last release, and rotates the
// gossip key in each mixed state. Removed agents keep running.
func TestRollingAgents(t *testing.T) {
	if os.Getenv("HOLDFAST_UPGRADE") == "" {
		t.Skip("make test-upgrade runs this test")
	}
	t.Parallel()
	p := &pool{newRolling(t, releases[2]), map[string]*Server{}, map[string][]string{}}
	p.gossip = true
	p.startServers()
	admin := p.members[0]
	for _, name := range []string{"web", "db", "lost", "stolen"} {
		p.enroll(name, p.former)
	}
	p.expect("web", "db", "lost", "stolen")

	t.Log("members and agents of both releases")
	p.upgradeMember(0)
	p.restartAgent("web", p.today)
	p.expect("web", "db", "lost", "stolen")
	p.rotate(true, 7)

	t.Log("a key that travels by gossip must not reach a removed agent")
	check(t, admin.cli("access", "remove", "lost")())
	p.refused("still take part: lost", "rotate", "gossip")
	status, body, err := admin.Ask("consul", http.MethodPost, "/v1/operator/keyring", `{"Key":"X4SYOinf2pTAcAHRhpj7dA=="}`)
	if check(t, err); status == http.StatusOK || !strings.Contains(string(body), "lost") {
		t.Errorf("installing a key: %d %s", status, body)
	}
	check(t, p.agents["lost"].Stop())

	t.Log("older agents at the new feature level")
	p.upgradeMember(1)
	p.upgradeMember(2)
	check(t, admin.await("the upgrade is finished", admin.cli("upgrade", "finish")))
	p.expect("web", "db", "stolen")
	p.restartAgent("stolen", p.former) // an upgraded member sees its certificate
	p.expect("web", "db", "stolen")
	p.rotate(true, 6)

	t.Log("the only older agent has been removed, and another agent is off")
	check(t, admin.cli("access", "remove", "stolen")())
	check(t, admin.cli("access", "add", "stolen", "--role", "agent", "--out", admin.path("replacement"))())
	p.refused("still take part: stolen", "rotate", "gossip")
	p.restartAgent("db", p.today)
	p.enroll("newcomer", p.today)
	p.expect("web", "db", "stolen", "newcomer")
	check(t, p.agents["db"].Stop())
	p.expect("web", "stolen", "newcomer")
	if r := p.rotate(false, 5); !slices.Equal(r.Enrolled, []string{"newcomer", "stolen"}) {
		t.Errorf("enrolled since the revocation: %q", r.Enrolled)
	}
	p.restartAgent("db", p.today)
	p.expect("web", "db", "newcomer")
	stolen := p.agents["stolen"]
	var rings []struct{ Keys map[string]int }
	check(t, stolen.within(3*patience, "the removed agent lists its keys", func() error {
		return stolen.must("consul", http.MethodGet, "/v1/operator/keyring", nil, &rings)
	}))
	if keys := rings[0].Keys; len(keys) != 1 || keys[p.key()] > 0 {
		t.Error("the removed agent has received a key")
	}

	t.Log("an older agent that joins later does not bring the keys back into gossip")
	p.enroll("late", p.former)
	p.expect("web", "db", "newcomer", "late")
	p.refused("late (it does not fetch the keyring", "rotate", "gossip")
	p.restartAgent("late", p.today)
	p.expect("web", "db", "newcomer", "late")
	if r := p.rotate(false, 7); len(r.Enrolled) > 0 {
		t.Errorf("no host was revoked since the last rotation, but it names %q", r.Enrolled)
	}

	t.Log("a removed member does not hold up a rotation")
	check(t, admin.cli("member", "remove", "m2")())
	p.rotate(false, 6)
}

func (p *pool) key() string {
	p.t.Helper()
	key, err := p.members[0].run("consul", "keygen", "-cluster")
	check(p.t, err)
	return strings.TrimSpace(key)
}

// enroll starts an agent with a service of the same name.
func (p *pool) enroll(name, binary string) {
	p.t.Helper()
	admin, a := p.members[0], &Server{Dir: p.t.TempDir()}
	p.t.Cleanup(func() { _ = a.Kill() })
	check(p.t, admin.cli("access", "add", name, "--role", "agent", "--out", a.path("id"))())
	issuer, err := admin.run("ca", "show", "member", "--output", "pem")
	check(p.t, err)
	check(p.t, os.WriteFile(a.path("members.pem"), []byte(issuer), 0o600))
	p.agents[name], p.agentArgs[name] = a, []string{
		"consul", "agent", "-node", name, "-bind", "127.0.0.1", "-data-dir", a.path("data"), "-encrypt", p.key(),
		"-retry-join", fmt.Sprintf("127.0.0.1:%d", admin.port("gossip")), "-retry-interval", "1s",
		"-hcl", fmt.Sprintf("ports { http=%d, serf_lan=%d, dns=-1 }\nservice { name=%q }", a.port("consul"), a.port("gossip"), name),
		"-hcl", `tls { internal_rpc { ca_file="members.pem", cert_file="id/cert.pem", key_file="id/key.pem", verify_outgoing=true } }`,
	}
	p.restartAgent(name, binary)
}

func (p *pool) restartAgent(name, binary string) {
	p.t.Helper()
	a := p.agents[name]
	check(p.t, a.Stop())
	a.Binary = binary
	check(p.t, a.spawn(p.agentArgs[name]))
	check(p.t, a.awaitLog("Consul agent running!"))
	check(p.t, a.connect())
}

func (p *pool) upgradeMember(i int) {
	p.t.Helper()
	m := p.members[i]
	check(p.t, m.Stop())
	m.Binary = p.today
	check(p.t, m.Start(p.args[i]))
}

// expect waits until every member sees exactly the members and the named agents alive, and the agent
// web finds their services healthy.
func (p *pool) expect(agents ...string) {
	p.t.Helper()
	want := slices.Sorted(slices.Values(append([]string{"m0", "m1", "m2"}, agents...)))
	for _, m := range p.members {
		check(p.t, m.await(fmt.Sprint(want, " are alive"), func() error {
			var members []struct {
				Name   string
				Status int
			}
			var alive []string
			err := m.must("consul", http.MethodGet, "/v1/agent/members", nil, &members)
			for _, m := range members {
				if m.Status == 1 || m.Status == 2 { // alive or leaving
					alive = append(alive, m.Name)
				}
			}
			if err == nil && !slices.Equal(alive, want) {
				err = fmt.Errorf("alive: %v", alive)
			}
			return err
		}))
	}
	web := p.agents["web"]
	for _, name := range agents {
		check(p.t, web.await(name+" is healthy", func() error {
			var instances []any
			err := web.must("consul", http.MethodGet, "/v1/health/service/"+name+"?passing", nil, &instances)
			if err == nil && len(instances) != 1 {
				err = fmt.Errorf("%d instances", len(instances))
			}
			return err
		}))
	}
}

func (p *pool) rotate(byGossip bool, agents int) (r admintypes.GossipRotation) {
	p.t.Helper()
	before := p.key()
	check(p.t, p.members[0].runJSON(&r, "rotate", "gossip"))
	if r.ByGossip != byGossip || r.Agents != agents || r.Former > 0 || p.key() == before {
		p.t.Fatalf("want a new key on %d agents, by gossip: %t; got %+v", agents, byGossip, r)
	}
	return r
}

func (p *pool) refused(want string, args ...string) {
	p.t.Helper()
	before := p.key()
	if _, err := p.members[0].run(args...); err == nil || !strings.Contains(err.Error(), want) || p.key() != before {
		p.t.Fatalf("want the same key and an error with %q, got %v", want, err)
	}
}
