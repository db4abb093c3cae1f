package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http2"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// This file tests everything of holdfast server except etcd's API: Consul's API, the authorities, key management, the RPC of agents, and every port with every kind of
// certificate. The expected rights are those of the listener tables in docs/SECURITY.md, one line each.

// holder is a caller with a certificate: the name of its file, its role, and its common name.
type holder struct{ file, role, name string }

var holders = []holder{
	{"none", "none", ""}, {"foreign", "foreign", "admin"}, {"services", "services", "web"},
	{"admin", "admin", "admin"}, {"client", "client", "alice"}, {"kms", "kms", "kube"}, {"agent-m0", "agent", "m0"}, {"agent-web", "agent", "web"},
	{"manager", "manager", swarmNode}, {"worker", "worker", swarmWorker},
}

// port is a listener with the roles of the certificates that it accepts.
type port struct {
	name     string
	listener clustertest.Port
	alpn     string
	takes    []string // roles; nil: everybody
}

var (
	clientPort  = port{"client", clustertest.Client, "", []string{"admin", "client", "kms"}}
	peerPort    = port{"peer", clustertest.Peer, "holdfast-peer/1", []string{}} // a member's: nobody has one outside of the member
	agentPort   = port{"agents", clustertest.Peer, "holdfast-agent/1", []string{"agent"}}
	publicPort  = port{"public", clustertest.Public, "", nil}
	consulPort  = port{"consul", clustertest.ConsulHTTP, "", []string{"admin", "client", "agent"}}
	metricsPort = port{"metrics", clustertest.Metrics, "", []string{"admin", "client"}}
	ports       = []port{clientPort, peerPort, agentPort, publicPort, consulPort, metricsPort, cfsslPort}
)

func (p port) accepts(h holder) bool { return p.takes == nil || slices.Contains(p.takes, h.role) }

// httpCase is an HTTP request with the callers that may send it.
type httpCase struct {
	Port, Method, Path, Body string
	changes                  bool                // it would change something
	may                      func(h holder) bool // who may, of those whom the port lets in
	status                   int                 // where everybody gets this one; 0: 403 says no, everything else yes
}

func roles(names ...string) func(holder) bool {
	return func(h holder) bool { return slices.Contains(names, h.role) }
}

func anybody(holder) bool { return true }

// own admits admins, and the agent whose certificate has the name of the node.
func own(node string) func(holder) bool {
	return func(h holder) bool { return h.role == "admin" || h.role == "agent" && h.name == node }
}

var (
	admins  = roles("admin")
	readers = roles("admin", "agent")
)

const secret = "planted-s3cr3t"

// listenerRunner sends requests to all listeners of one server.
type listenerRunner struct {
	*runner
	clients map[string]*http.Client
	digest  string
	revoked int
}

func (h *listenerRunner) client(p port, who holder) *http.Client {
	id := p.name + " " + who.file
	if c := h.clients[id]; c != nil {
		return c
	}
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: h.server.tls(who.file)}, Timeout: responseTimeout}
	if p.alpn != "" {
		dial := func(ctx context.Context, network, addr string, _ *tls.Config) (net.Conn, error) {
			conf := h.server.tls(who.file)
			conf.NextProtos = []string{p.alpn}
			d := tls.Dialer{Config: conf}
			return d.DialContext(ctx, network, addr)
		}
		//lint:ignore SA1019 it speaks HTTP/2 whatever name was agreed on
		c.Transport = &http2.Transport{DialTLSContext: dial}
	}
	h.clients[id] = c
	return c
}

func (h *listenerRunner) do(p port, who holder, method, path, body string) (int, string, error) {
	r, err := http.NewRequest(method, h.server.URL(p.listener)+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	if p.alpn != "" {
		r.Header.Set("Content-Type", "application/x-holdfast-agent")
	}
	resp, err := h.client(p, who).Do(r)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(got), err
}

var admin = holder{"admin", "admin", "admin"}

// measurement matches the fields of a quota that compactions change.
var measurement = regexp.MustCompile(`,"usedBytes":\d+|,"measuring":true`)

// state returns everything that a request could have changed, as an admin sees it. It omits the
// server's own node, which anti-entropy can rewrite at any time.
func (h *listenerRunner) state() (string, error) {
	h.audits++
	var all strings.Builder
	for _, path := range []string{"/v1/kv/?recurse", "/v1/catalog/nodes?filter=Node+!=+m0", "/v1/catalog/node/web", "/v1/catalog/node/db", "/v1/session/list", "/v1/agent/services", "/v1/event/list"} {
		code, body, err := h.do(consulPort, admin, "GET", path, "")
		if err != nil {
			return "", err
		}
		fmt.Fprintln(&all, path, code, body)
	}
	code, body, err := h.do(clientPort, admin, "GET", "/holdfast/v1/kms/status", "")
	if err != nil {
		return "", err
	}
	fmt.Fprintln(&all, code, body)
	for _, a := range []adminCall{{do: "undo.read", keyspace: "etcd"}, {do: "quota.list"}} {
		path, body := a.request()
		if code, body, err = h.do(clientPort, admin, adminRoutes[a.do].method, path, body); err != nil {
			return "", err
		}
		fmt.Fprintln(&all, path, code, measurement.ReplaceAllString(body, ""))
	}
	names, err := h.authorities()
	fmt.Fprintln(&all, names)
	return all.String(), err
}

// authorities lists them with the certificates that each has certified. Their revocation lists are made anew by the clock.
func (h *listenerRunner) authorities() (map[string]int, error) {
	var all struct{ Authorities []struct{ Name string } }
	_, body, err := h.do(clientPort, admin, "GET", "/holdfast/v1/ca/authorities", "")
	if err == nil {
		err = json.Unmarshal([]byte(body), &all)
	}
	certified := map[string]int{}
	for _, a := range all.Authorities {
		var page struct{ Certificates []struct{ Status string } }
		if err == nil {
			_, body, err = h.do(clientPort, admin, "GET", "/holdfast/v1/ca/authorities/"+a.Name+"/certs", "")
		}
		if err == nil {
			err = json.Unmarshal([]byte(body), &page)
		}
		for _, c := range page.Certificates {
			certified[a.Name+" "+c.Status]++
		}
	}
	return certified, err
}

// setup creates what the requests refer to: CAs, certificates, a node and a secret.
func (h *listenerRunner) setup() {
	s, t := h.server, &h.server.scope
	for _, w := range holders {
		switch w.role {
		case "none", "manager", "worker":
		case "foreign":
			s.pairs[w.file] = testca.New(t, "foreign").Issue(w.name).TLS()
		case "services":
			s.Must("ca", "create", "web")
			testkit.Check(t, s.issue(w.file, "web", "--profile", "peer", "--name", w.name, "--host", "127.0.0.1"))
		default:
			testkit.Check(t, s.issue(w.file, w.role, "--name", w.name))
		}
	}
	h.swarmSetup()
	testkit.Check(t, s.Call(clustertest.ConsulHTTP, "PUT /v1/kv/secret", secret, nil))
	testkit.Check(t, s.Call(clustertest.ConsulHTTP, "PUT /v1/catalog/register", `{"Node":"db","Address":"10.0.0.9"}`, nil))
	testkit.Check(t, s.Call(clustertest.Client, "GET /holdfast/v1/kms/status", nil, nil))
}

// run plays the cases of the world.
func (h *listenerRunner) run() (err error) {
	h.server, err = start(h.world, h.binary, func(m *clustertest.Host) {
		m.Flags = append(m.Flags, "--listen-cfssl=swarm="+m.URL(cfsslPort.listener))
	})
	if err != nil {
		return err
	}
	defer h.server.scope.Close()
	if err := h.server.scope.Try(h.setup); err != nil {
		return fmt.Errorf("%s: %w", h.world.name, err)
	}
	if h.digest, err = h.state(); err != nil {
		return err
	}
	g := &gen{Rand: rand.New(rand.NewPCG(h.seed, 0x1101))}
	for h.played < h.cases && len(h.reports) < h.most {
		what, d := h.one(g)
		h.played++
		if d == "" || h.skip[what] {
			continue
		}
		h.skip[what] = true
		h.reports = append(h.reports, finding{world: h.world.name, what: what + ": " + d, after: h.played})
	}
	return nil
}

// one plays one case: an HTTP request, an RPC, a DNS query, a handshake or a revocation.
func (h *listenerRunner) one(g *gen) (what, difference string) {
	who := pick(g, holders)
	if h.played%1000 == 500 {
		return h.revoke(g)
	}
	switch n := g.IntN(40); {
	case n < 4:
		return h.connect(g, pick(g, ports), who)
	case n < 10:
		return h.agentCall(g, holders[6+g.IntN(2)])
	case n == 10:
		return h.sign(g)
	case n == 11:
		return h.resolve(g)
	}
	e := g.httpCase()
	at := ports[slices.IndexFunc(ports, func(p port) bool { return p.name == e.Port })]
	for !at.accepts(who) {
		who = pick(g, holders)
	}
	slow := who.role == "admin" && (strings.HasSuffix(e.Path, "/recovery") || strings.HasSuffix(e.Path, "/rotate") && !g.in(20) || strings.HasSuffix(e.Path, "gossip-key") ||
		strings.HasSuffix(e.Path, "backup/rotate") || strings.HasSuffix(e.Path, "cluster-secret") && e.changes || e.Path == "/holdfast/v1/ca/authorities" && e.changes)
	if slow || e.may == nil && who.role != "admin" && e.Path != "" && strings.HasSuffix(e.Path, "accept") {
		e = g.consulKV()
		at = consulPort
		for !at.accepts(who) {
			who = pick(g, holders)
		}
	}
	what = fmt.Sprintf("certificate %s: %s %s %s %s", who.file, e.Port, e.Method, e.Path, e.Body)
	code, body, err := h.do(at, who, e.Method, e.Path, e.Body)
	if err != nil {
		return what, err.Error()
	}
	return what, h.judge(e, who, code, body)
}

func (h *listenerRunner) judge(e httpCase, who holder, code int, body string) string {
	if e.may == nil {
		return ""
	}
	allowed := e.may(who)
	switch {
	case e.status > 0 && code != e.status, e.status < 0 && code < 400:
		return fmt.Sprintf("got status %d: %.200s", code, body)
	case e.status == 0 && allowed == (code == http.StatusForbidden || code == http.StatusUnauthorized):
		return fmt.Sprintf("got status %d, want allowed = %t: %.200s", code, allowed, body)
	case !allowed && strings.Contains(body, secret):
		return "the refusal contains the secret"
	}
	if allowed {
		h.tally["allowed"]++
	} else {
		h.tally["refused"]++
	}
	if !e.changes {
		return ""
	}
	now, err := h.state()
	if err != nil {
		return err.Error()
	}
	before := h.digest
	h.digest = now
	if !allowed && now != before {
		return fmt.Sprintf("a refused request has changed the state to\n%s\n  from\n%s", now, before)
	}
	return ""
}

// connect opens a connection, to check that a port accepts only the certificates for which it is meant.
func (h *listenerRunner) connect(g *gen, p port, who holder) (what, difference string) {
	what = fmt.Sprintf("certificate %s at the port of %s", who.file, p.name)
	conf := h.server.tls(who.file)
	if p.alpn != "" {
		conf.NextProtos = []string{p.alpn}
	} else if g.in(2) {
		conf.NextProtos = []string{"h2"}
	}
	in, err := handshake(h.server.Address(p.listener), conf)
	if in != p.accepts(who) {
		return what, fmt.Sprintf("accepted = %t, want %t (%v)", in, p.accepts(who), err)
	}
	if in {
		h.tally["handshakes accepted"]++
	} else {
		h.tally["handshakes refused"]++
	}
	return what, ""
}

// handshake reports whether a server accepts a certificate. With TLS 1.3, a client learns of a
// refusal only when it reads, so handshake sends something that the server has to answer.
func handshake(address string, conf *tls.Config) (bool, error) {
	d := tls.Dialer{NetDialer: &net.Dialer{Timeout: responseTimeout}, Config: conf}
	c, err := d.Dial("tcp", address)
	if err != nil {
		return false, err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(responseTimeout)); err != nil {
		return false, err
	}
	greeting := "GET /health HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n"
	if c.(*tls.Conn).ConnectionState().NegotiatedProtocol != "" {
		const emptySettings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
		greeting = http2.ClientPreface + emptySettings
	}
	if _, err = io.WriteString(c, greeting); err == nil {
		_, err = c.Read(make([]byte, 1))
	}
	return err == nil || os.IsTimeout(err), err
}

// agentCall asks over the RPC of agents, encoded as docs/formats/agent-rpc.md says.
func (h *listenerRunner) agentCall(g *gen, who holder) (what, difference string) {
	text := func(b []byte, s string) []byte { return append(binary.AppendUvarint(b, uint64(len(s))), s...) }
	node := pick(g, []string{"web", "db", "m0"})
	setNode := text(text(text(text([]byte{1, 14, 0}, ""), node), "10.0.0.2"), "dc1")
	setNode = append(setNode, 0, 0, 0, 0, 0)
	setPair := append(text(text([]byte{1, 1}, "a"), "v"), 0, 0, 0, 0, 0)
	lookup := func(kind byte, name string) []byte { return text(text([]byte{0, 0, 0, kind}, name), "") }
	calls := []struct {
		path    string
		body    []byte
		allowed bool
	}{
		{"servers", nil, true}, {"lookup", lookup(4, ""), true}, {"lookup", lookup(1, "secret"), false}, {"lookup", lookup(2, ""), false}, {"lookup", lookup(3, ""), false},
		{"discover", setNode, who.name == node}, {"discover", setPair, false}, {"join", text(text(text(nil, "evil"), "6f1c0d3e-0000-4000-8000-000000000000"), "127.0.0.1:1"), false},
	}
	c := pick(g, calls)
	what = fmt.Sprintf("certificate %s: agents' RPC %s %x", who.file, c.path, c.body)
	code, body, err := h.do(agentPort, who, "POST", "/agent/1/"+c.path, string(c.body))
	switch {
	case err != nil:
		return what, err.Error()
	case code != http.StatusOK || len(body) == 0 || (body[0] == 0) != c.allowed:
		return what, fmt.Sprintf("got status %d %q, want allowed = %t", code, body[:min(200, len(body))], c.allowed)
	case !c.allowed && bytes.Contains([]byte(body), []byte(secret)):
		return what, "the refusal contains the secret"
	}
	e := httpCase{changes: c.path == "discover", may: func(holder) bool { return c.allowed }}
	if !c.allowed {
		code = http.StatusForbidden
	}
	return what, h.judge(e, who, code, "")
}
