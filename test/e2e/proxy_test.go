package e2e

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

func TestProxyAcceptsOnlyModernTLS(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	s.Must("ca", "create", "db", "--mode", "self-signed")
	s.Must("cert", "issue", "db", "--profile", "server", "--name", "db", "--host", "127.0.0.1", "--out", s.Path("db"))
	s.Must("cert", "issue", "db", "--profile", "client", "--name", "ann", "--out", s.Path("ann"))
	pair, err := tls.LoadX509KeyPair(s.Path("ann", "cert.pem"), s.Path("ann", "key.pem"))
	testkit.Check(t, err)
	bundle, err := os.ReadFile(s.Path("db", "ca.pem"))
	testkit.Check(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(bundle)
	address := func() string { return fmt.Sprintf("127.0.0.1:%d", testkit.FreePort(t)) }
	usual, strict, backend := address(), address(), "unix://"+s.Path("absent.sock")
	s.Admin.Spawn("proxy", s.Path("db"), "--listen", usual, "--to", backend).AwaitLog("msg=serving")
	strictProxy := s.Admin.Spawn("proxy", s.Path("db"), "--listen", strict, "--to", backend, "--tls-min-version", "TLS1.3")
	strictProxy.AwaitLog("msg=serving")

	ann, sessions := []tls.Certificate{pair}, tls.NewLRUClientSessionCache(1)
	for _, c := range []struct {
		name, address string
		version       uint16
		suites        []uint16
		certificates  []tls.Certificate
		accepted      bool
	}{
		{"TLS 1.1", usual, tls.VersionTLS11, nil, ann, false},
		{"a CBC suite", usual, tls.VersionTLS12, []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA}, ann, false},
		{"no certificate", usual, tls.VersionTLS12, nil, nil, false},
		{"TLS 1.2 below the minimum", strict, tls.VersionTLS12, nil, ann, false},
		{"TLS 1.3 at the minimum", strict, tls.VersionTLS13, nil, ann, true},
		{"TLS 1.2", usual, tls.VersionTLS12, nil, ann, true},
		{"TLS 1.2 again", usual, tls.VersionTLS12, nil, ann, true},
	} {
		conn, err := tls.Dial("tcp", c.address, &tls.Config{
			RootCAs: roots, Certificates: c.certificates, MinVersion: c.version, MaxVersion: c.version, CipherSuites: c.suites, ClientSessionCache: sessions,
		})
		if (err == nil) != c.accepted {
			t.Errorf("%s: the handshake returned %v, want accepted = %v", c.name, err, c.accepted)
		}
		if err != nil {
			continue
		}
		if conn.ConnectionState().DidResume {
			t.Errorf("%s: the session was resumed, want a full handshake", c.name)
		}
		conn.Close()
	}
	strictProxy.AwaitLog("lower --tls-min-version")
	s.Admin.Spawn("proxy", s.Path("ann"), "--listen", address(), "--to", backend).AwaitLog("it is not a server certificate")
}

// TestProxyClosesRevokedConnections: `holdfast proxy` in front of a program that repeats what it is told. Streams end when their certificate is revoked, also while the
// authority is replaced, and when the only member that answers has lost the others.
func TestProxyClosesRevokedConnections(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3))
	s.Must("ca", "create", "db", "--mode", "self-signed")
	s.Must("cert", "issue", "db", "--profile", "server", "--name", "db", "--host", "127.0.0.1", "--out", s.Path("db"))
	behind, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Check(t, err)
	defer behind.Close()
	go func() {
		for {
			c, err := behind.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				for lines := bufio.NewScanner(c); lines.Scan(); {
					fmt.Fprintln(c, lines.Text())
				}
			}()
		}
	}()
	listen := fmt.Sprintf("127.0.0.1:%d", testkit.FreePort(t))
	proxy := s.Admin.Spawn("proxy", s.Path("db"), "--listen", listen, "--to", behind.Addr().String(), "--grace", "4s")
	proxy.AwaitLog("msg=serving")

	issue := func(name string) {
		s.Must("cert", "issue", "db", "--profile", "client", "--name", name, "--out", s.Path(name))
	}
	version := uint16(tls.VersionTLS13)
	// say opens a connection and has something repeated. The connection ends with the returned channel.
	say := func(name string) (ended chan time.Time, err error) {
		pair, err := tls.LoadX509KeyPair(s.Path(name, "cert.pem"), s.Path(name, "key.pem"))
		testkit.Check(t, err)
		bundle, err := os.ReadFile(s.Path("db", "ca.pem"))
		testkit.Check(t, err)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(bundle)
		c, err := tls.Dial("tcp", listen, &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots, MaxVersion: version, NextProtos: []string{"lines"}})
		if err != nil {
			return nil, err
		}
		t.Cleanup(func() { c.Close() })
		fmt.Fprintln(c, "hello")
		r := bufio.NewReader(c)
		if line, err := r.ReadString('\n'); err != nil {
			return nil, fmt.Errorf("%q: %w", line, err)
		}
		ended = make(chan time.Time, 1)
		go func() {
			r.ReadString('\n')
			ended <- time.Now()
		}()
		return ended, nil
	}
	revoke := func(name string) {
		t.Helper()
		ended, err := say(name)
		testkit.Check(t, err)
		s.Must("cert", "revoke", "db", "--name", name)
		revoked := time.Now()
		select {
		case at := <-ended:
			t.Logf("%s: %.2f s after the revocation", name, at.Sub(revoked).Seconds())
		case <-time.After(5 * time.Second): // a second, unless the machine is busy
			t.Errorf("the connection of %s is still open after its revocation", name)
		}
		if _, err := say(name); err == nil {
			t.Errorf("%s is accepted after its revocation", name)
		}
	}
	for _, name := range []string{"ann", "bob", "carl", "dora", "old", "older"} {
		issue(name)
	}
	stays, err := say("ann")
	testkit.Check(t, err)
	revoke("bob")
	version = tls.VersionTLS12
	revoke("carl")
	version = tls.VersionTLS13

	// The authority is replaced. Clients of both keys are let in, and revocations of both count.
	s.Must("rotate", "ca", "db")
	s.Must("cert", "renew", s.Path("db")) // with the new ca.pem, as `holdfast cert agent` does it
	s.Must("rotate", "ca", "db", "--apply")
	issue("next")
	issue("new")
	testkit.Until(t, "a client with a certificate of the new key is let in", func() bool { _, err := say("new"); return err == nil })
	revoke("old")
	revoke("next")
	select {
	case <-stays:
		t.Errorf("the connection of a valid certificate was closed:\n%s", proxy.Log.Tail())
	default:
	}

	// One member is left: it answers, but has no leader.
	for _, m := range s.Members[1:] {
		m.Signal(syscall.SIGSTOP)
		defer m.Signal(syscall.SIGCONT)
	}
	select {
	case <-stays:
	case <-time.After(time.Minute):
		t.Error("a connection is still open, want it closed while the cluster has no leader")
	}
	if _, err := say("ann"); err == nil {
		t.Error("a client is accepted, want a refusal while the cluster has no leader")
	}
	proxy.AwaitLog("because it has no leader") // it waits for the two others first
	for _, m := range s.Members[1:] {
		m.Signal(syscall.SIGCONT)
	}
	testkit.Until(t, "clients are accepted again", func() bool { _, err := say("ann"); return err == nil })
}
