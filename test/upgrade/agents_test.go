package upgrade

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// pool is a rolling cluster with client agents, which are set up as the release documents it.
type pool struct {
	*rolling
	agents     map[string]*clustertest.Host
	agentHosts *clustertest.Cluster // lays out agents that join by gossip and are not enrolled
	removed    string               // an agent that keeps gossiping, but whose service the leader may withdraw
}

// rollAgents upgrades three members and their agents, and rotates the gossip key in each mixed state.
// Removed agents keep running.
func rollAgents(t *testing.T, release release) {
	r := startRolling(t, release, clustertest.Server, clustertest.Listen(clustertest.Gossip))
	p := &pool{r, map[string]*clustertest.Host{}, clustertest.New(t, clustertest.Consul, 0), ""}
	p.agentHosts.CA = nil
	admin := p.Members[0]
	for _, name := range []string{"web", "db", "lost", "stolen"} {
		p.enroll(name, p.former)
	}
	p.expect("web", "db", "lost", "stolen")

	t.Log("members and agents of both releases")
	p.upgradeMember(0)
	p.restartAgent("web", p.today)
	p.expect("web", "db", "lost", "stolen")
	p.rotate(true, 7)
	p.rotateOnOlderMember(p.Members[1], "")

	t.Log("a key that travels by gossip must not reach a removed agent")
	admin.Must("access", "remove", "lost")
	p.refused("still take part: lost", "rotate", "gossip")
	status, body, err := admin.Request(clustertest.ConsulHTTP, "POST /v1/operator/keyring", `{"Key":"X4SYOinf2pTAcAHRhpj7dA=="}`)
	if check(t, err); status == http.StatusOK || !strings.Contains(body, "lost") {
		t.Errorf("installing a key: got %d %s, want a refusal that names the agent lost", status, body)
	}
	p.rotateOnOlderMember(p.Members[1], "lost")
	_ = p.agents["lost"].Stop()

	t.Log("older agents at the new feature level")
	p.upgradeMember(1)
	p.upgradeMember(2)
	admin.Retry("upgrade", "finish")
	p.expect("web", "db", "stolen")
	p.restartAgent("stolen", p.former) // an upgraded member sees its certificate
	p.expect("web", "db", "stolen")
	p.rotate(true, 6)

	t.Log("the only older agent has been removed, and another agent is off")
	admin.Must("access", "remove", "stolen")
	p.removed = "stolen"
	admin.Must("access", "add", "stolen", "--role", "agent", "--out", admin.Path("replacement"))
	p.refused("still take part: stolen", "rotate", "gossip")
	p.restartAgent("db", p.today)
	p.enroll("newcomer", p.today)
	p.expect("web", "db", "stolen", "newcomer")
	_ = p.agents["db"].Stop()
	p.expect("web", "stolen", "newcomer")
	if r := p.rotate(false, 5); !slices.Equal(r.Enrolled, []string{"newcomer", "stolen"}) {
		t.Errorf("enrolled since the revocation: %q", r.Enrolled)
	}
	p.restartAgent("db", p.today)
	p.expect("web", "db", "newcomer")
	stolen := p.agents["stolen"]
	var rings []struct{ Keys map[string]int }
	check(t, testkit.Poll(t.Context(), 3*time.Minute, func() error {
		return stolen.Call(clustertest.ConsulHTTP, "GET /v1/operator/keyring", nil, &rings)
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
	admin.Must("member", "remove", "m2")
	p.rotate(false, 6)
}

func (p *pool) key() string {
	p.t.Helper()
	key, err := p.Members[0].Run("consul", "keygen", "-cluster")
	check(p.t, err)
	return strings.TrimSpace(key)
}

// enroll starts an agent with a service of the same name.
func (p *pool) enroll(name, binary string) {
	p.t.Helper()
	admin, a := p.Members[0], p.agentHosts.NewAgent(name)
	admin.Must("access", "add", name, "--role", "agent", "--out", a.Path("id"))
	issuer, err := admin.Run("ca", "show", "member", "--output", "pem")
	check(p.t, err)
	check(p.t, os.WriteFile(a.Path("members.pem"), []byte(issuer), 0o600))
	a.Config = map[string]any{
		"encrypt": p.key(), "retry_join": []string{admin.Address(clustertest.Gossip)}, "retry_interval": "1s",
		"service": map[string]string{"name": name},
		"tls": map[string]any{"internal_rpc": map[string]any{
			"ca_file": a.Path("members.pem"), "cert_file": a.Path("id", "cert.pem"), "key_file": a.Path("id", "key.pem"), "verify_outgoing": true,
		}},
	}
	p.agents[name] = a
	p.restartAgent(name, binary)
}

func (p *pool) restartAgent(name, binary string) {
	p.t.Helper()
	a := p.agents[name]
	if a.Running() {
		_ = a.Stop()
	}
	a.Binary = binary
	a.Launch()
	a.AwaitLog("Consul agent running!")
}

func (p *pool) upgradeMember(i int) {
	p.t.Helper()
	m := p.Members[i]
	_ = m.Stop()
	m.Binary = p.today
	m.Start()
}

// expect waits until every member sees exactly the members and the named agents alive, and the agent
// web finds their services healthy.
func (p *pool) expect(agents ...string) {
	p.t.Helper()
	want := slices.Sorted(slices.Values(append([]string{"m0", "m1", "m2"}, agents...)))
	for _, m := range p.Members {
		m.Eventually(fmt.Sprint(want, " are alive"), func() error {
			var members []struct {
				Name   string
				Status int
			}
			var alive []string
			err := m.Call(clustertest.ConsulHTTP, "GET /v1/agent/members", nil, &members)
			for _, m := range members {
				if m.Status == 1 || m.Status == 2 { // alive or leaving
					alive = append(alive, m.Name)
				}
			}
			if err == nil && !slices.Equal(alive, want) {
				err = fmt.Errorf("alive: %v", alive)
			}
			return err
		})
	}
	web := p.agents["web"]
	for _, name := range agents {
		if name == p.removed {
			continue
		}
		web.Eventually(name+" is healthy", func() error {
			var instances []any
			err := web.Call(clustertest.ConsulHTTP, "GET /v1/health/service/"+name+"?passing", nil, &instances)
			if err == nil && len(instances) != 1 {
				err = fmt.Errorf("%d instances", len(instances))
			}
			return err
		})
	}
}

func (p *pool) rotate(byGossip bool, agents int) (r admintypes.GossipRotation) {
	p.t.Helper()
	before := p.key()
	check(p.t, runJSON(p.Members[0], &r, "rotate", "gossip")) // Admin may retry on an older member
	if !r.Checked || r.ByGossip != byGossip || r.Agents != agents || r.Former > 0 || p.key() == before {
		p.t.Fatalf("want a new key on %d agents, by gossip: %t; got %+v", agents, byGossip, r)
	}
	return r
}

// rotateOnOlderMember sends the command of this release to a member that does not check for revoked
// hosts. The command must fail if there is such a host.
func (p *pool) rotateOnOlderMember(m *clustertest.Host, revoked string) {
	p.t.Helper()
	m.Binary = p.today
	defer func() { m.Binary = p.former }()
	out, err := m.Run("rotate", "gossip")
	if !strings.Contains(out, "revoked hosts may have received the key") || (err != nil) != (revoked != "") || err != nil && !strings.Contains(out, revoked+`" was revoked`) {
		p.t.Fatalf("want a warning, and a failure only for the revoked host %q; got %q and %v", revoked, out, err)
	}
}

func (p *pool) refused(want string, args ...string) {
	p.t.Helper()
	before := p.key()
	if _, err := p.Members[0].Run(args...); err == nil || !strings.Contains(err.Error(), want) || p.key() != before {
		p.t.Fatalf("want the same key and an error with %q, got %v", want, err)
	}
}
