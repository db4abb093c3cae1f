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
)

// TestProxy: `holdfast proxy` in front of a program that repeats what it is told. Streams end when their certificate is revoked, also while the
// authority is replaced, and when the only member that answers has lost the others.
func TestProxy(t *testing.T) {
	t.Parallel()
	s := newSecured(t, 3)
	s.must("ca", "init", "db", "--mode", "self-signed")
	s.must("ca", "issue", "db", "--profile", "server", "--name", "db", "--host", "127.0.0.1", "--out", s.path("db"))
	behind, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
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
	listen := fmt.Sprintf("127.0.0.1:%d", freePorts(t, 1)[0])
	proxy := spawn(t, s.env(0), "proxy", s.path("db"), "--listen", listen, "--to", behind.Addr().String(), "--grace", "4s")
	if !proxy.log.wait("msg=serving", 20*time.Second) {
		t.Fatalf("the proxy does not run:\n%s", proxy.log)
	}

	issue := func(name string) {
		s.must("ca", "issue", "db", "--profile", "client", "--name", name, "--out", s.path(name))
	}
	// say opens a connection and has something repeated. The connection ends with the returned channel.
	say := func(name string) (ended chan time.Time, err error) {
		pair, err := tls.LoadX509KeyPair(s.path(name, "cert.pem"), s.path(name, "key.pem"))
		check(t, err)
		bundle, err := os.ReadFile(s.path("db", "ca.pem"))
		check(t, err)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(bundle)
		c, err := tls.Dial("tcp", listen, &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots, MinVersion: tls.VersionTLS13, NextProtos: []string{"lines"}})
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
		check(t, err)
		s.must("ca", "revoke", "db", "--name", name)
		revoked := time.Now()
		select {
		case at := <-ended:
			t.Logf("%s: %.2f s after the revocation", name, at.Sub(revoked).Seconds())
		case <-time.After(5 * time.Second): // a second, unless the machine is busy
			t.Errorf("the connection of %s lives on", name)
		}
		if _, err := say(name); err == nil {
			t.Errorf("%s is let in again", name)
		}
	}
	for _, name := range []string{"ann", "bob", "carl", "dora", "old", "older"} {
		issue(name)
	}
	stays, err := say("ann")
	check(t, err)
	revoke("bob")

	// The authority is replaced. Clients of both keys are let in, and revocations of both count.
	s.must("rotate", "ca", "db")
	s.must("ca", "renew", s.path("db")) // with the new ca.pem, as `holdfast cert agent` does it
	s.must("rotate", "ca", "db", "--apply")
	issue("next")
	issue("new")
	within(t, "a client with a certificate of the new key is let in", func() bool { _, err := say("new"); return err == nil })
	revoke("old")
	revoke("next")
	select {
	case <-stays:
		t.Errorf("the connection of somebody else was cut:\n%s", tail(proxy.log.String()))
	default:
	}

	// One member is left: it answers, but has no leader.
	for _, m := range s.members[1:] {
		check(t, m.cmd.Process.Signal(syscall.SIGSTOP))
		defer m.cmd.Process.Signal(syscall.SIGCONT)
	}
	select {
	case <-stays:
	case <-time.After(time.Minute):
		t.Error("nobody knows what is revoked, and a connection lives on")
	}
	if _, err := say("ann"); err == nil {
		t.Error("nobody knows what is revoked, and a client is let in")
	}
	if !proxy.log.wait("because it has no leader", time.Minute) { // it waits for the two others first
		t.Errorf("the proxy does not say why:\n%s", tail(proxy.log.String()))
	}
	for _, m := range s.members[1:] {
		check(t, m.cmd.Process.Signal(syscall.SIGCONT))
	}
	within(t, "clients are let in again", func() bool { _, err := say("ann"); return err == nil })
}
