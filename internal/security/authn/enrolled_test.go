package authn

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/testca"
)

// enrolledPair returns a certificate with the given unit, or a CA if by is the zero Pair.
func enrolledPair(t *testing.T, by Pair, name, unit string, life time.Duration) Pair {
	t.Helper()
	key := testca.NewKey(t)
	c := &x509.Certificate{
		Subject: pkix.Name{CommonName: name, OrganizationalUnit: []string{unit}}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(life),
		BasicConstraintsValid: true, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if by.Key == nil {
		c.Subject.Organization = []string{name}
		c.IsCA, c.KeyUsage, by = true, x509.KeyUsageCertSign, Pair{Chain: []*x509.Certificate{c}, Key: key}
	}
	c = testca.Sign(t, c, key, &testca.Pair{Cert: by.Chain[0], Key: by.Key}).Cert
	return Pair{Chain: []*x509.Certificate{c}, Key: key}
}

func enrolledEnv() Env {
	return Env{Now: time.Now, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler), Registry: NewRegistry()}
}

func strictState(own, ca Pair) EnrolledState {
	return EnrolledState{Own: own, Certified: true, Roots: ca.Chain, AcceptTLS: true, DialTLS: true, RequireTLS: true}
}

func enrolledIn(t *testing.T, o EnrolledOptions, s EnrolledState) *Enrolled {
	t.Helper()
	e := NewEnrolled(o, enrolledEnv())
	if err := e.Set(s); err != nil {
		t.Fatal(err)
	}
	return e
}

// enrolledGate serves e, and returns the address and the connections that reach a route.
func enrolledGate(t *testing.T, e *Enrolled, files *Identity) (string, <-chan net.Conn) {
	t.Helper()
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g, err := NewGate(socket, GateOptions{
		Side: PeerSide, Routes: ServePeer | ServeAgent, TLS: files, Plain: files == nil, Enrolled: e, Open: true, Registry: e.env.Registry, Log: e.env.Log, Now: time.Now,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		g.Close()
		e.env.Registry.CutAll(func(Live) bool { return true })
	})
	go g.Serve()
	routed := make(chan net.Conn, 16)
	for _, l := range []net.Listener{g.Peer(), g.Agent()} {
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				routed <- c
			}
		}()
	}
	return socket.Addr().String(), routed
}

func closedByServer(t *testing.T, what string, c net.Conn) {
	t.Helper()
	defer c.Close()
	c.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := c.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%s: the connection is open: %v", what, err)
	}
}

func TestEnrolledRefuses(t *testing.T) {
	t.Parallel()
	ca, other := enrolledPair(t, Pair{}, "ca", "", time.Hour), enrolledPair(t, Pair{}, "other", "", time.Hour)
	server, node, revoked := enrolledPair(t, ca, "s", ServerUnit, time.Hour), enrolledPair(t, ca, "n", NodeUnit, time.Hour), enrolledPair(t, ca, "r", NodeUnit, time.Hour)
	state := strictState(server, ca)
	state.Revoked = []string{certs.KeyDigest(revoked.Chain[0])}
	address, routed := enrolledGate(t, enrolledIn(t, EnrolledOptions{}, state), nil)
	for name, c := range map[string]struct {
		own      Pair
		protocol string
	}{
		"a node on the peer protocol":       {node, PeerProtocol},
		"a node on the RPC of servers":      {node, AgentProtocol},
		"a revoked node":                    {revoked, NodeProtocol},
		"an expired node":                   {enrolledPair(t, ca, "n", NodeUnit, -time.Minute), NodeProtocol},
		"a node of another CA":              {enrolledPair(t, other, "n", NodeUnit, time.Hour), NodeProtocol},
		"a server of another CA":            {enrolledPair(t, other, "s", ServerUnit, time.Hour), PeerProtocol},
		"the CA itself":                     {ca, PeerProtocol},
		"no certificate":                    {Pair{}, NodeProtocol},
		"enrollment where it is not served": {node, EnrollProtocol},
		"another protocol":                  {server, "h2"},
	} {
		e := enrolledIn(t, EnrolledOptions{}, strictState(c.own, ca))
		// handshake is called directly, because Dial chooses the protocol that fits the certificate.
		if conn, _, err := e.handshake(t.Context(), &net.Dialer{}, address, c.protocol, e.current.Load(), func(tls.ConnectionState) error { return nil }); err == nil {
			conn.Close()
			t.Errorf("%s was accepted", name)
		}
	}
	for _, first := range []string{"PRI * HTTP/2.0", "\x89HFPEER\n"} {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		c.Write([]byte(first))
		closedByServer(t, "plaintext", c)
	}
	if len(routed) > 0 {
		t.Error("a refused connection reached a server")
	}
}

// TestNodeIsNoServer also covers an operator who has added the issuers to ca_file.
func TestNodeIsNoServer(t *testing.T) {
	t.Parallel()
	ca := enrolledPair(t, Pair{}, "ca", "", time.Hour)
	node := enrolledPair(t, ca, "n", NodeUnit, time.Hour)
	file := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(file, certs.EncodeCertificates(ca.Chain...), 0o600); err != nil {
		t.Fatal(err)
	}
	files, err := New(Config{Side: PeerSide, TrustedCAFile: file, ClientCertAuth: true, AnyServer: true, SkipClientSANVerify: true}, enrolledEnv())
	if err != nil {
		t.Fatal(err)
	}
	address, _ := enrolledGate(t, enrolledIn(t, EnrolledOptions{}, strictState(node, ca)), nil)
	for _, o := range []EnrolledOptions{{}, {Files: files}} {
		if _, err := enrolledIn(t, o, strictState(node, ca)).Dial(t.Context(), &net.Dialer{}, address, AgentProtocol); !errors.Is(err, errNotAllowed) && !errors.Is(err, errNodeAsServer) {
			t.Errorf("dialing a client agent: %v", err)
		}
	}
	if _, err := files.verifyClient(t.Context(), files.fresh(), tls.ConnectionState{PeerCertificates: node.Chain}, nil); !errors.Is(err, errNodeAsServer) {
		t.Errorf("a client agent on a port with certificate files: %v", err)
	}
}

func TestEnrolledPrincipalsAndRevocation(t *testing.T) {
	t.Parallel()
	ca, second := enrolledPair(t, Pair{}, "ca", "", time.Hour), enrolledPair(t, Pair{}, "second", "", time.Hour)
	node, peer := enrolledPair(t, ca, "web-1", NodeUnit, time.Hour), enrolledPair(t, second, "s2", ServerUnit, time.Hour)
	state := strictState(enrolledPair(t, ca, "s", ServerUnit, time.Hour), ca)
	state.Roots = append(state.Roots, second.Chain[0])
	applicants := make(chan Applicant, 1)
	e := enrolledIn(t, EnrolledOptions{Serve: func(_ context.Context, _ net.Conn, from Applicant) { applicants <- from }}, state)
	address, routed := enrolledGate(t, e, nil)
	dial := func(own Pair, protocol string) (net.Conn, policy.Principal) {
		c, err := enrolledIn(t, EnrolledOptions{}, strictState(own, ca)).Dial(t.Context(), &net.Dialer{}, address, protocol)
		if err != nil {
			t.Fatal(err)
		}
		live, _ := Inspect(<-routed)
		return c, live.Principal
	}
	ofNode, who := dial(node, AgentProtocol)
	if who.Kind() != policy.Holder || who.Role() != policy.RoleAgent || who.Name() != "web-1" || !who.OpenWhenAuthOff() {
		t.Errorf("a client agent is %#v", who)
	}
	ofPeer, who := dial(peer, PeerProtocol)
	if who.Kind() != policy.Member {
		t.Errorf("a server is %#v", who)
	}

	stranger := enrolledIn(t, EnrolledOptions{}, EnrolledState{Own: second})
	if _, _, err := stranger.DialEnrollment(t.Context(), &net.Dialer{}, address, false); err == nil {
		t.Error("an unknown server was verified")
	}
	c, verified, err := stranger.DialEnrollment(t.Context(), &net.Dialer{}, address, true)
	if err != nil || verified {
		t.Fatalf("enrollment: verified=%t, %v", verified, err)
	}
	if closedByServer(t, "after enrollment", c); (<-applicants).Digest != certs.KeyDigest(second.Chain[0]) || len(routed) > 0 {
		t.Error("the enrollment call had the wrong key, or reached a server")
	}

	state.Roots, state.Revoked = ca.Chain, []string{certs.KeyDigest(node.Chain[0])}
	if err := e.Set(state); err != nil {
		t.Fatal(err)
	}
	closedByServer(t, "a revoked key", ofNode)
	closedByServer(t, "a removed issuer", ofPeer)
}

// TestRevokedIssuerInCAFile covers a ca_file that was exported before a server was revoked.
func TestRevokedIssuerInCAFile(t *testing.T) {
	t.Parallel()
	current, revoked := enrolledPair(t, Pair{}, IssuerOrganization, "current", time.Hour), enrolledPair(t, Pair{}, IssuerOrganization, "revoked", time.Hour)
	external := enrolledPair(t, Pair{}, "external", "", time.Hour)
	file := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(file, certs.EncodeCertificates(current.Chain[0], revoked.Chain[0], external.Chain[0]), 0o600); err != nil {
		t.Fatal(err)
	}
	files, err := New(Config{Side: PeerSide, TrustedCAFile: file, ClientCertAuth: true, AnyServer: true, SkipClientSANVerify: true}, enrolledEnv())
	if err != nil {
		t.Fatal(err)
	}
	e := enrolledIn(t, EnrolledOptions{Files: files}, strictState(enrolledPair(t, current, "n", NodeUnit, time.Hour), current))
	for name, c := range map[string]struct {
		by   Pair
		unit string
		want bool
	}{
		"a current server":                   {current, ServerUnit, true},
		"a server with certificate files":    {external, "other", true},
		"a revoked server":                   {revoked, ServerUnit, false},
		"a revoked server with another unit": {revoked, "other", false},
	} {
		cs := tls.ConnectionState{PeerCertificates: enrolledPair(t, c.by, "s", c.unit, time.Hour).Chain}
		if _, _, err := e.verifyServer(cs, "127.0.0.1"); (err == nil) != c.want {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestExpiredNodeIsDisconnected(t *testing.T) {
	t.Parallel()
	ca := enrolledPair(t, Pair{}, "ca", "", time.Hour)
	state := strictState(enrolledPair(t, ca, "s", ServerUnit, time.Hour), ca)
	e := enrolledIn(t, EnrolledOptions{}, state)
	address, routed := enrolledGate(t, e, nil)
	c, err := enrolledIn(t, EnrolledOptions{}, strictState(enrolledPair(t, ca, "n", NodeUnit, time.Hour), ca)).Dial(t.Context(), &net.Dialer{}, address, AgentProtocol)
	if err != nil {
		t.Fatal(err)
	}
	<-routed
	e.env.Now = func() time.Time { return time.Now().Add(2 * time.Hour) }
	if err := e.Set(state); err != nil {
		t.Fatal(err)
	}
	closedByServer(t, "an expired certificate", c)
}

func TestGlimpseIgnoresOnlyServersThatCanHaveNoPeers(t *testing.T) {
	t.Parallel()
	ca := enrolledPair(t, Pair{}, "ca", "", time.Hour)
	own := enrolledPair(t, ca, "s", ServerUnit, time.Hour)
	for name, state := range map[string]EnrolledState{
		"approved":   strictState(own, ca),
		"plaintext":  {},
		"migrating":  {Own: own, AcceptTLS: true},
		"unapproved": {Own: own, AcceptTLS: true, DialTLS: true, RequireTLS: true},
	} {
		address, _ := enrolledGate(t, enrolledIn(t, EnrolledOptions{}, state), nil)
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, responded := ProbeClusterID(t.Context(), c, "127.0.0.1"); responded != (name != "unapproved") {
			t.Errorf("%s: responded = %t", name, responded)
		}
		c.Close()
	}
}
