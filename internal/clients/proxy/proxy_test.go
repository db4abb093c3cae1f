package proxy

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// stand is a proxy in front of a unix socket.
type stand struct {
	t     *testing.T
	proxy *Proxy
	addr  string
	ca    *testca.Pair
	bad   atomic.Pointer[error] // what Check says
	ahead atomic.Int64          // of the clock
	log   testkit.Log
}

func newStand(t *testing.T, service func(net.Conn), allow func(user, method, uri string) bool) *stand {
	t.Helper()
	t.Parallel()
	s, dir := &stand{t: t, ca: testca.New(t, "ca")}, testkit.SocketDir(t)
	server := s.ca.Issue("server")
	registry, log := authn.NewRegistry(), slog.New(slog.NewTextHandler(&s.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	now := func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load())) }
	id, err := authn.New(authn.Config{
		Side: authn.ClientSide, ClientCertAuth: true, TrustedCAFile: s.ca.CertFile(), CertFile: server.CertFile(), KeyFile: server.KeyFile(),
	}, authn.Env{Now: now, Rand: rand.Reader, Log: log, Registry: registry})
	if err != nil {
		t.Fatal(err)
	}
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	gate, err := authn.NewGate(socket, authn.GateOptions{Side: authn.ClientSide, Routes: authn.ServeStream, TLS: id, Registry: registry, Log: log, Now: now})
	if err != nil {
		t.Fatal(err)
	}
	behind, err := net.Listen("unix", filepath.Join(dir, "s"))
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			c, err := behind.Accept()
			if err != nil {
				return
			}
			go service(c)
		}
	}()
	s.addr = socket.Addr().String()
	s.proxy = New(Options{Gate: gate, Registry: registry, Network: "unix", Address: behind.Addr().String(), Now: now, Log: log, Allow: allow, Check: func(policy.Certificate) error {
		if err := s.bad.Load(); err != nil {
			return *err
		}
		return nil
	}})
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- s.proxy.Serve(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-served; err != nil {
			t.Error(err)
		}
		behind.Close()
	})
	return s
}

func (s *stand) dial(name string, protocols ...string) *tls.Conn {
	s.t.Helper()
	client := s.ca.Issue(name, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(time.Hour) }).TLS()
	c, err := tls.Dial("tcp", s.addr, &tls.Config{RootCAs: s.ca.Pool(), ServerName: "localhost", Certificates: []tls.Certificate{client}, NextProtos: protocols})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(30 * time.Second))
	return c
}

func (s *stand) set(err error) { s.bad.Store(&err) }

// echo answers each line, and says goodbye when its input has ended.
func echo(c net.Conn) {
	defer c.Close()
	lines := bufio.NewScanner(c)
	for lines.Scan() {
		fmt.Fprintln(c, lines.Text())
	}
	fmt.Fprintln(c, "goodbye")
}

func TestStream(t *testing.T) {
	s := newStand(t, echo, nil)
	for _, protocols := range [][]string{nil, {"h2"}, {"own"}} {
		c := s.dial("ann", protocols...)
		fmt.Fprintln(c, "hello")
		if err := c.CloseWrite(); err != nil { // as `docker exec -i` does at the end of its input
			t.Fatal(err)
		}
		if all, err := io.ReadAll(c); string(all) != "hello\ngoodbye\n" || err != nil {
			t.Errorf("%q: %q %v", protocols, all, err)
		}
	}
}

// live opens a connection on which something was said.
func (s *stand) live() *bufio.Reader {
	s.t.Helper()
	c := s.dial("ann")
	fmt.Fprintln(c, "hello")
	r := bufio.NewReader(c)
	if line, err := r.ReadString('\n'); line != "hello\n" {
		s.t.Fatal(line, err)
	}
	return r
}

func mustEnd(t *testing.T, r *bufio.Reader) {
	t.Helper()
	if line, err := r.ReadString('\n'); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%q, %v", line, err)
	}
}

func TestCut(t *testing.T) {
	s := newStand(t, echo, nil)
	r := s.live()
	s.proxy.Recheck() // nothing has changed
	s.set(errors.New("revoked"))
	s.proxy.Recheck()
	mustEnd(t, r)
}

func TestExpired(t *testing.T) {
	s := newStand(t, echo, nil)
	r := s.live()
	s.ahead.Store(int64(2 * time.Hour))
	mustEnd(t, r) // by the look that comes once a second
}

// TestReason: clients that speak HTTP are told why they are refused, and nothing of theirs gets through.
func TestReason(t *testing.T) {
	s := newStand(t, func(c net.Conn) { t.Error("the service was reached"); c.Close() }, nil)
	s.set(errors.New("the cluster does not answer"))
	for _, protocols := range [][]string{nil, {"http/1.1"}, {"h2"}} {
		c := s.dial("ann", protocols...)
		fmt.Fprint(c, "GET /info HTTP/1.1\r\nHost: x\r\n\r\n")
		all, err := io.ReadAll(c)
		told := strings.HasPrefix(string(all), "HTTP/1.1 503") && strings.Contains(string(all), `{"message":"holdfast proxy: the cluster does not answer"}`)
		if told == (len(protocols) == 1 && protocols[0] == "h2") {
			t.Errorf("%q: %q %v", protocols, all, err)
		}
	}
}

// TestAllow: with rules each request is judged, also the second one of a connection, and an upgraded connection passes in both directions.
func TestAllow(t *testing.T) {
	daemon := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "" {
			fmt.Fprint(w, r.Method+" "+r.RequestURI)
			return
		}
		c, rw, err := w.(http.Hijacker).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		fmt.Fprint(c, "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
		input, err := io.ReadAll(rw)
		fmt.Fprintf(c, "%d bytes, %v", len(input), err)
		c.Close()
	})}
	s := newStand(t, func(c net.Conn) { daemon.Serve(&once{c: c}) }, func(user, method, uri string) bool { return user == "ann" && !strings.Contains(uri, "secret") })
	t.Cleanup(func() { daemon.Close() })
	c := s.dial("ann")
	r := bufio.NewReader(c)
	for _, q := range []struct {
		uri, want string
		status    int
	}{{"/images/a%2Fb/json?x=1", "GET /images/a%2Fb/json?x=1", 200}, {"/info", "GET /info", 200}, {"/secret", `{"message":"holdfast proxy: the proxy's rules do not allow this request (ann, GET /secret)"}` + "\n", 403}} {
		fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\n\r\n", q.uri)
		resp, err := http.ReadResponse(r, nil)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		if string(body) != q.want || resp.StatusCode != q.status || err != nil {
			t.Errorf("%s: %d %s %v", q.uri, resp.StatusCode, body, err)
		}
	}
	c = s.dial("ann")
	fmt.Fprint(c, "POST /exec/x/start HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
	r = bufio.NewReader(c)
	if resp, err := http.ReadResponse(r, nil); err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		t.Fatal(resp, err)
	}
	fmt.Fprint(c, "hello")
	if err := c.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if all, err := io.ReadAll(r); string(all) != "5 bytes, <nil>" || err != nil {
		t.Errorf("%q %v", all, err)
	}
	c = s.dial("bob", "http/1.1")
	fmt.Fprint(c, "GET /info HTTP/1.1\r\nHost: x\r\n\r\n")
	if all, err := io.ReadAll(c); !strings.HasPrefix(string(all), "HTTP/1.1 403") {
		t.Errorf("%q %v", all, err)
	}
}

// once is a listener with one connection.
type once struct{ c net.Conn }

func (o *once) Accept() (net.Conn, error) {
	if c := o.c; c != nil {
		o.c = nil
		return c, nil
	}
	return nil, net.ErrClosed
}
func (o *once) Close() error   { return nil }
func (o *once) Addr() net.Addr { return &net.UnixAddr{} }
