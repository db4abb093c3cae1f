package main

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// This file covers DNS, cfssl, and the connections that a revocation must close.

var cfsslPort = port{"cfssl", "cfssl", "", []string{"manager", "worker"}}

const (
	swarm       = "5x1n0c1wq7q0tbyl3o2e9q4ka"
	otherSwarm  = "8p1n0c1wq7q0tbyl3o2e9q4kz"
	swarmNode   = "0b8v0c1wq7q0tbyl3o2e9q4k1"
	swarmWorker = "0b8v0c1wq7q0tbyl3o2e9q4k2" // a worker's certificate for swarmNode would demote the manager
)

// swarmSetup makes the authority of a swarm and certificates of its nodes.
func (h *listenerRunner) swarmSetup() {
	s := h.server
	s.Must("ca", "create", "swarm", "--mode", "self-signed", "--profiles", "swarm-node,server")
	for role, node := range map[string]string{"manager": swarmNode, "worker": swarmWorker} {
		testkit.Check(&s.scope, s.issue(role, "swarm", "--profile", "swarm-node", "--subject", "/O="+swarm+"/OU=swarm-"+role+"/CN="+node, "--host", node))
	}
	s.pool.AppendCertsFromPEM([]byte(s.Must("ca", "show", "swarm", "--output", "chain"))) // this CA certifies the port
	s.Eventually("the cfssl port accepts a manager", func() error {
		_, err := handshake(s.Address(cfsslPort.listener), s.tls("manager"))
		return err
	})
}

// sign asks the swarm's authority for the certificate of a node: only a manager of that swarm may.
func (h *listenerRunner) sign(g *gen) (what, difference string) {
	who := holder{pick(g, []string{"manager", "worker"}), "", ""}
	cluster, role := pick(g, []string{swarm, swarm, otherSwarm}), pick(g, []string{"swarm-worker", "swarm-manager"})
	hosts := []string{role, swarmNode}
	if role == "swarm-manager" {
		hosts = append(hosts, "swarm-ca")
	}
	wrong := g.in(4)
	if wrong {
		hosts[1] = "db.example.org" // never, whoever asks
	}
	body, err := json.Marshal(map[string]any{"hosts": hosts, "certificate_request": "x", "profile": "swarm-node",
		"subject": map[string]any{"CN": swarmNode, "names": []map[string]string{{"O": cluster, "OU": role}}}})
	if err != nil {
		return "", err.Error()
	}
	what = fmt.Sprintf("certificate %s: cfssl sign %s", who.file, body)
	if g.in(4) {
		code, got, err := h.do(cfsslPort, who, "POST", "/api/v1/cfssl/info", "{}")
		if err != nil || code != http.StatusOK || !strings.Contains(got, `"success":true`) {
			return what, fmt.Sprintf("info: %d %s %v", code, got, err)
		}
		h.tally["allowed"]++
		return what, ""
	}
	code, got, err := h.do(cfsslPort, who, "POST", "/api/v1/cfssl/sign", string(body))
	if err != nil {
		return what, err.Error()
	}
	refused := strings.Contains(got, "only a swarm manager")
	switch may := who.file == "manager" && cluster == swarm; {
	case strings.Contains(got, `"success":true`), code != http.StatusOK, !wrong && may == refused:
		return what, fmt.Sprintf("got status %d %s, want allowed = %t", code, got, may)
	case may:
		h.tally["allowed"]++
	default:
		h.tally["refused"]++
	}
	return what, ""
}

// resolve asks DNS, which everybody may: names of the catalog and nothing else.
func (h *listenerRunner) resolve(g *gen) (what, difference string) {
	name := pick(g, []string{"m0.node.consul.", "db.node.consul.", "s.service.consul.", "secret.consul.", "nobody.node.consul.", "example.org."})
	kind := pick(g, []dnsmessage.Type{dnsmessage.TypeA, dnsmessage.TypeSRV, dnsmessage.TypeTXT, dnsmessage.TypeALL, dnsmessage.TypeAXFR})
	what = fmt.Sprintf("nobody: DNS %v %s", kind, name)
	q, err := (&dnsmessage.Message{Header: dnsmessage.Header{ID: uint16(g.IntN(1 << 16)), RecursionDesired: true},
		Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName(name), Type: kind, Class: dnsmessage.ClassINET}}}).Pack()
	if err != nil {
		return what, err.Error()
	}
	c, err := net.Dial("udp", h.server.Address(clustertest.DNS))
	if err != nil {
		return what, err.Error()
	}
	defer c.Close()
	var buf [4096]byte
	var n int
	if err = c.SetDeadline(time.Now().Add(responseTimeout)); err == nil {
		if _, err = c.Write(q); err == nil {
			n, err = c.Read(buf[:])
		}
	}
	if err != nil {
		return what, err.Error()
	}
	var m dnsmessage.Message
	if err := m.Unpack(buf[:n]); err != nil {
		return what, err.Error()
	}
	known := name == "m0.node.consul." && kind == dnsmessage.TypeA
	switch {
	case strings.Contains(string(buf[:n]), secret):
		return what, "the answer contains the secret"
	case known && (m.RCode != dnsmessage.RCodeSuccess || len(m.Answers) == 0), kind == dnsmessage.TypeAXFR && len(m.Answers) > 0, strings.HasPrefix(name, "secret") && len(m.Answers) > 0:
		return what, fmt.Sprintf("answered with %v", m)
	}
	h.tally["allowed"]++
	return what, ""
}

// revoke makes a certificate, uses it, revokes it, and looks whether its connections are cut and its handshakes refused.
func (h *listenerRunner) revoke(g *gen) (what, difference string) {
	role := pick(g, []string{"client", "agent", "kms", "admin"})
	h.revoked++
	file := fmt.Sprintf("gone-%d", h.revoked)
	who := holder{file, role, file}
	what = "certificate " + file + " of the role " + role + " is revoked"
	if err := h.server.issue(file, role, "--name", file); err != nil {
		return what, err.Error()
	}
	var live []net.Conn
	for _, p := range []port{clientPort, agentPort, consulPort, metricsPort} {
		if !p.accepts(who) {
			continue
		}
		conf := h.server.tls(file)
		if p.alpn != "" {
			conf.NextProtos = []string{p.alpn}
		}
		c, err := tls.Dial("tcp", h.server.Address(p.listener), conf)
		if err != nil {
			return what, err.Error()
		}
		defer c.Close()
		if p.alpn == "" { // the handshake is over when something was answered
			fmt.Fprint(c, "GET /health HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
			resp, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil {
				return what, p.name + ": " + err.Error()
			}
			io.Copy(io.Discard, resp.Body)
		}
		live = append(live, c)
	}
	body := fmt.Sprintf(`{"commonName":%q}`, file)
	if code, got, err := h.do(clientPort, admin, "POST", "/holdfast/v1/ca/authorities/"+role+"/revoke", body); err != nil || code != http.StatusOK {
		return what, fmt.Sprintf("revoking: %d %s %v", code, got, err)
	}
	begun := time.Now()
	for _, c := range live {
		c.SetReadDeadline(begun.Add(2 * time.Second))
		_, err := io.Copy(io.Discard, c)
		if os.IsTimeout(err) {
			return what, "a connection is still open: " + c.RemoteAddr().String()
		}
	}
	for _, p := range []port{clientPort, agentPort, consulPort, metricsPort} {
		conf := h.server.tls(file)
		if p.alpn != "" {
			conf.NextProtos = []string{p.alpn}
		}
		if in, _ := handshake(h.server.Address(p.listener), conf); in {
			return what, "the port of " + p.name + " still accepts the certificate"
		}
	}
	h.tally["revoked"]++
	var err error
	h.digest, err = h.state()
	if err != nil {
		return what, err.Error()
	}
	return what, ""
}
