package authn

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// TestCloseExpired: each client loses its connections at its own expiry, and only through CloseExpired.
func TestCloseExpired(t *testing.T) {
	l := newLab(t)
	a := makeAuthority(t, "CA")
	id := l.identity(l.mutual(a))
	s, start := l.stand(GateOptions{TLS: id, Open: true}), l.clock().Truncate(time.Second)
	client := func(name string, life time.Duration) *tls.Config {
		return clientTLS(a.Cert, nil, a.leaf(name, func(c *x509.Certificate) { c.NotBefore, c.NotAfter = start.Add(-time.Hour), start.Add(life) }))
	}
	remain := func(at time.Duration, want int) {
		t.Helper()
		l.registry.CloseExpired(start.Add(at), l.log.logger())
		if got := len(l.registry.Incoming()); got != want {
			t.Fatalf("after %s: %d connections, want %d", at, got, want)
		}
	}
	remain(0, 0)
	expires, changed := l.registry.ExpiresBefore(start.Add(4 * time.Hour))
	if expires {
		t.Error("a certificate expires without a connection")
	}
	_, lateEnded := s.session(t, client("late", 3*time.Hour))
	<-changed
	for at, want := range map[time.Duration]bool{2 * time.Hour: false, 4 * time.Hour: true} {
		if got, _ := l.registry.ExpiresBefore(start.Add(at)); got != want {
			t.Errorf("expires within %s: %v", at, got)
		}
	}
	early := client("early", time.Hour)
	conn, earlyEnded := s.session(t, early)
	stop, streamEnded := grpcStream(t, s, credentials.NewTLS(early))
	defer stop()
	remain(time.Hour, 3) // notAfter is the last valid second

	l.advance(id, time.Hour+time.Minute) // as under `holdfast etcd` without --close-expired-connections
	mustLive(t, conn, earlyEnded)
	if got := len(l.registry.Incoming()); got != 3 {
		t.Fatalf("a tick leaves %d connections", got)
	}
	remain(time.Hour+time.Second, 1)
	mustEnd(t, earlyEnded)
	mustEnd(t, streamEnded)
	if log := l.log.String(); strings.Count(log, "closed the connections that used an expired certificate") != 1 || !strings.Contains(log, "CN=early") {
		t.Errorf("want one line for the certificate:\n%s", log)
	}
	if s.get(t, early, false).err == nil {
		t.Error("the expired certificate connects again")
	}
	_, renewedEnded := s.session(t, client("early", 2*time.Hour))
	remain(2*time.Hour, 2)
	remain(2*time.Hour+time.Second, 1)
	mustEnd(t, renewedEnded)
	remain(3*time.Hour+time.Second, 0)
	mustEnd(t, lateEnded)
}

// TestCloseExpiredKeepsPeers: on the members' port only an agent loses its connection at expiry.
func TestCloseExpiredKeepsPeers(t *testing.T) {
	l := newLab(t)
	h := newHouse(t)
	member := func(n uint64) *Identity {
		p := h.leaf(certs.Request{Profile: certs.PeerProfile, CommonName: "m", Hosts: []string{"localhost"}, Cluster: h.cluster, Member: n})
		return l.identity(Config{Side: PeerSide, Issued: &Issued{Cluster: h.cluster, Server: p, Client: p, Issuers: []Issuer{h.issuer(policy.RoleMember), h.issuer(policy.RoleAgent)}}})
	}
	s := l.stand(GateOptions{Side: PeerSide, TLS: member(1), Routes: ServePeer | ServeAgent})
	out, err := member(2).Dial(t.Context(), nil, s.address, Target{Member: 1, Protocols: []string{PeerProtocol}})
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	in, err := s.Peer().Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	certificates, err := certificateOf(h.leaf(certs.Request{Profile: certs.AgentProfile, CommonName: "web1"}))
	if err != nil {
		t.Fatal(err)
	}
	agent, err := tls.Dial("tcp", s.address, clientTLS(h.root.Certificate, []string{AgentProtocol}, certificates...))
	if err != nil {
		t.Fatal(err)
	}
	defer agent.Close()
	rpc, err := s.Agent().Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer rpc.Close()

	if cut := l.registry.cutExpired(l.clock().AddDate(1, 0, 0)); len(cut) != 1 || cut[0].Principal.Role() != policy.RoleAgent {
		t.Errorf("closed: %+v", cut)
	}
	if _, err := out.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if _, err := in.Read(make([]byte, 1)); err != nil {
		t.Errorf("the connection between members: %v", err)
	}
}

// TestAcceptedHook: only a certificate that is accepted counts as used.
func TestAcceptedHook(t *testing.T) {
	l := newLab(t)
	a := makeAuthority(t, "CA")
	good, revoked := a.leaf("good", nil), a.leaf("revoked", nil)
	used, env := make(chan policy.Certificate, 8), l.env()
	env.Accepted = func(c policy.Certificate, _ *x509.Certificate) { used <- c }
	env.Revoked = func(c policy.Certificate) (bool, error) { return c == certs.Name(revoked.Leaf, a.Cert), nil }
	s := l.stand(GateOptions{TLS: l.identityIn(l.mutual(a), env)})
	for _, cert := range []tls.Certificate{revoked, makeAuthority(t, "other").leaf("stranger", nil)} {
		if s.get(t, clientTLS(a.Cert, nil, cert), false).err == nil || len(used) != 0 {
			t.Fatalf("%s is accepted, or counts as used", cert.Leaf.Subject)
		}
	}
	if got := s.get(t, clientTLS(a.Cert, nil, good), false); got.err != nil || len(used) != 1 || <-used != certs.Name(good.Leaf, a.Cert) {
		t.Errorf("the good certificate does not count as used: %v", got.err)
	}
}

// TestPreviousRoot: during a rotation the public port serves the previous certificate to clients
// with a root in a file, and the current certificate to clients that follow links.
func TestPreviousRoot(t *testing.T) {
	l := newLab(t)
	previous, current := newHouse(t), newHouse(t)
	server := func(h *house) Pair {
		p := h.leaf(certs.Request{Profile: certs.ServerProfile, CommonName: "m1", Hosts: []string{"localhost", "127.0.0.1"}})
		p.Chain = append(p.Chain, h.root.Certificate)
		return p
	}
	admin := func(h *house) []tls.Certificate {
		certificates, err := certificateOf(h.leaf(certs.Request{Profile: certs.AdminProfile, CommonName: "boss"}))
		if err != nil {
			t.Fatal(err)
		}
		return certificates
	}
	clients := l.stand(GateOptions{TLS: l.identity(Config{Issued: &Issued{Server: server(current), Previous: server(previous), Issuers: []Issuer{current.issuer(policy.RoleAdmin)}}})})
	if clients.get(t, clientTLS(previous.root.Certificate, nil, admin(current)...), false).err == nil {
		t.Error("the client port serves the previous certificate")
	}
	if clients.get(t, clientTLS(current.root.Certificate, nil, admin(previous)...), false).err == nil {
		t.Error("the previous root verifies a client")
	}
	clients.session(t, clientTLS(current.root.Certificate, nil, admin(current)...))

	id := l.identity(Config{Side: PublicSide, Issued: &Issued{NoClientCert: true, Server: server(current), Previous: server(previous)}})
	public := l.stand(GateOptions{Side: PublicSide, Routes: ServeWeb, TLS: id})
	for _, protocols := range [][]string{nil, {protocolHTTP}} {
		public.session(t, clientTLS(previous.root.Certificate, protocols))
	}
	c, err := DialPinned(t.Context(), l.env(), public.address, func(der []byte) bool { return slices.Equal(der, current.root.Certificate.Raw) })
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
	if err := id.Replace(&Issued{NoClientCert: true, Server: server(current)}); err != nil {
		t.Fatal(err)
	}
	if public.get(t, clientTLS(previous.root.Certificate, nil), false).err == nil {
		t.Error("the previous certificate is served after the rotation has finished")
	}
	public.session(t, clientTLS(current.root.Certificate, nil))
}
