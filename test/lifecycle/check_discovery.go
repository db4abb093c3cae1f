package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// discoveryLimit is how long a step may interrupt service discovery.
const discoveryLimit = 30 * time.Second

// discovery is the enrolled Consul agents of the server mode. No step restarts them.
type discovery struct {
	agents  []*host // the first has the service "web", and the second has the DNS client
	dns     int     // the DNS port of the second
	removed *host   // keeps running after its certificate was revoked; nil until a gossip rotation
}

// enrolls reports whether the cluster can enroll agents.
func (w *world) enrolls() bool {
	return !w.released() && w.status(w.admin()).FeatureLevel >= int(state.AgentLevel)
}

// startEnrolled enrolls an agent on a new host. The admin's command runs twice.
func (w *world) startEnrolled(dns int) *host {
	name, port := w.newFile("agent"), testkit.FreePort(w.t)
	h := &host{name: name, dir: filepath.Join(w.dir, name), url: fmt.Sprint("http://127.0.0.1:", port)}
	w.hosts = append(w.hosts, h)
	w.must(`agent_host %s "$TODAY" %s`, h, h.url)
	w.eventually("on %s consul enroll %s -out %[2]s/identity", w.admin(), h) // the member may not gossip yet
	w.must("on %s consul enroll %s -out %[2]s/identity | grep 'already enrolled'", w.admin(), h)
	w.must(`echo 'acl { tokens { agent_recovery = "admin-of-%s" } }' >%[1]s/agent.hcl`, h)
	w.start(h, fmt.Sprintf("consul agent -identity %s/identity -config-file %[1]s/agent.hcl -data-dir %[1]s/data -bind 127.0.0.1 -http-port %d -dns-port %d -serf-lan-port %d", h, port, dns, testkit.FreePort(w.t)))
	return h
}

// checkDiscovery requires that a change of the service reaches the current cluster and the DNS
// client within discoveryLimit, and that the agents gossip with that cluster. It starts the agents
// as soon as the cluster can enroll them.
func (w *world) checkDiscovery() {
	d := &w.discovery
	if d.agents == nil {
		if !w.enrolls() {
			return
		}
		d.dns = testkit.FreePort(w.t)
		d.agents = []*host{w.startEnrolled(-1), w.startEnrolled(d.dns)}
	}
	began, tag := time.Now(), w.newFile("version")
	w.eventually(`register %s web %s`, d.agents[0], tag)
	w.eventually("eval 'member_v1 %s catalog/service/web | grep -w %s'", w.admin(), tag)
	name := tag + ".web.service.consul."
	w.awaitQuickly(fmt.Sprintf("resolves %d %s", d.dns, name), func() error { return resolve(d.dns, name) })
	if took := time.Since(began); took > discoveryLimit {
		failf("the service resolved only after %s", took.Round(time.Second))
	}
	for _, h := range d.agents {
		w.awaitAlive(h)
	}
	w.checkNodes()
}

// checkNodes requires that the cluster and its agents keep their datacenter, that every member's node
// is healthy, and that the node of no other host is.
func (w *world) checkNodes() {
	datacenter := cmp.Or(w.datacenter, "dc1")
	name := "web.service." + datacenter + ".consul."
	w.awaitQuickly(fmt.Sprintf("resolves %d %s", w.discovery.dns, name), func() error { return resolve(w.discovery.dns, name) })
	if w.status(w.admin()).FeatureLevel < int(state.MemberHealthLevel) {
		return
	}
	var want []string
	for _, h := range w.members {
		want = append(want, h.name)
	}
	slices.Sort(want)
	type check struct{ Node, CheckID string }
	filter := fmt.Sprintf(`map(select(.CheckID == "serfHealth" and (.Node | startswith("agent") | not)).Node) | sort | join(" ") == "%s"`, strings.Join(want, " "))
	awaitJSON(&w.shell, fmt.Sprintf("member_v1 %s health/state/passing", w.admin()), filter, func(all []check) bool {
		var got []string
		for _, c := range all {
			if c.CheckID == "serfHealth" && !strings.HasPrefix(c.Node, "agent") {
				got = append(got, c.Node)
			}
		}
		slices.Sort(got)
		return slices.Equal(got, want)
	})
}

// useConsulToken reads the catalog through an agent. Only the current cluster has agents, so a token
// cannot be used with any other host.
func useConsulToken(w *world, c *credential, h *host) error {
	if w.discovery.agents == nil || !slices.Contains(w.members, h) {
		return errRefused
	}
	token, err := os.ReadFile(filepath.Join(w.dir, c.name, "consul-token"))
	if err != nil {
		return err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: requestLimit}
	_, err = readAnswer(client.Get(w.discovery.agents[0].url + "/v1/catalog/nodes?token=" + strings.TrimSpace(string(token))))
	return err
}

// awaitAlive waits until the admin's member sees an agent alive.
func (w *world) awaitAlive(h *host) {
	type member struct {
		Name   string
		Status int
	}
	awaitJSON(&w.shell, fmt.Sprintf("member_v1 %s agent/members", w.admin()), fmt.Sprintf(`any(.Name == "%s" and .Status == 1)`, h), func(all []member) bool {
		return slices.Contains(all, member{h.name, 1})
	})
}

func resolve(port int, name string) error {
	r := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, fmt.Sprint("127.0.0.1:", port))
	}}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_, err := r.LookupIP(ctx, "ip4", name)
	return err
}

// awaitTrackers waits until the agents know every member and standby, so that the next step may
// lose any of those hosts.
func (w *world) awaitTrackers() {
	for _, a := range w.discovery.agents {
		for _, h := range slices.Concat(w.members, w.standbys) {
			if !h.released { // such a standby does not announce its address
				w.eventually("grep -w %s %s/identity/renew.yaml", h.public, a)
			}
		}
	}
}

// reconnectAgents takes the step that a restore on a new host has to name.
func (w *world) reconnectAgents(restore result) {
	if !w.enrolls() { // the backup predates the upgrade, and therefore the agents
		w.dropAgents()
	}
	for _, h := range w.discovery.agents {
		if restore.ok() && !strings.Contains(restore.text(), "`holdfast consul enroll NAME -out DIR`") {
			failf("the restore does not say what the agents need; %s", restore)
		}
		w.enrollAgain(h)
	}
}

// enrollAgain replaces the identity of a running agent.
func (w *world) enrollAgain(agent *host) {
	dir := w.newFile("identity")
	w.eventually("on %s consul enroll %s -out %s", w.admin(), agent, dir)
	w.must("cp %s/* %s/identity", dir, agent)
}

// dropAgents ends the agents of a cluster that has no successor.
func (w *world) dropAgents() {
	w.crash(w.discovery.agents...)
	w.discovery.agents = nil
}

// removeAgent adds a third agent and revokes its certificate. The agent keeps running.
func (w *world) removeAgent() {
	d := &w.discovery
	if d.agents == nil {
		return
	}
	if d.removed != nil {
		w.crash(d.removed)
	}
	d.removed = w.startEnrolled(-1)
	w.awaitAlive(d.removed)
	w.must("on %s cert revoke agent --name %s", w.admin(), d.removed)
	w.refused("the agent was revoked", "on %s consul enroll %s -out %[2]s/identity", w.admin(), d.removed)
}

// checkRemovedAgent requires that, after a gossip rotation, the removed agent has no key that a
// member accepts, and changes neither the catalog nor the keyring.
func (w *world) checkRemovedAgent() {
	d := &w.discovery
	if d.agents == nil {
		return
	}
	current := fmt.Sprintf("on %s consul keygen -cluster", w.admin())
	key, own := w.observe("key", current), w.observe("key", "on desk consul keygen")
	w.must("agent_v1 %s agent/join/$(listens %s gossip) -X PUT", d.agents[0], w.admin())
	w.must("agent_v1 %s agent/self -o /dev/null", d.removed)
	w.must("eval '! agent_v1 %s agent/join/$(listens %s gossip) -X PUT'", d.removed, w.admin())
	w.may(`meddle %s "%s" >meddled`, d.removed, own)
	w.refused("the agent was removed", `grep -F "%s" meddled`, key)
	w.must("member_v1 %s operator/keyring >effects", w.admin())
	w.must("member_v1 %s catalog/services >>effects", w.admin())
	w.must("member_v1 %s event/list >>effects", w.admin())
	w.refused("the agent was removed", `grep -F -e "%s" -e intruder effects`, own)
	w.must(`test "$(%s)" = "%s"`, current, key)
}
