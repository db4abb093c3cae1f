package authn

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"
)

// TestStreamRoute: a gate for streams takes any protocol, prefers HTTP/1.1, and knows when the client's certificate ends.
func TestStreamRoute(t *testing.T) {
	l := newLab(t)
	a := makeAuthority(t, "ca")
	id := l.identity(l.mutual(a))
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	for _, bad := range []GateOptions{{Routes: ServeStream | ServeWeb, TLS: id}, {Routes: ServeStream, TLS: id, Plain: true}, {Routes: ServeStream}} {
		bad.Side, bad.Registry, bad.Log, bad.Now = ClientSide, l.registry, l.log.logger(), l.clock
		if _, err := NewGate(socket, bad); err == nil {
			t.Errorf("%04b, plain %v, was taken", bad.Routes, bad.Plain)
		}
	}
	g, err := NewGate(socket, GateOptions{Side: ClientSide, Routes: ServeStream, TLS: id, Registry: l.registry, Log: l.log.logger(), Now: l.clock})
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- g.Serve() }()
	client := a.leaf("ann", nil)
	for want, offered := range map[string][]string{"": nil, "http/1.1": {"h2", "http/1.1"}, "h2": {"h2"}, "postgresql": {"postgresql", "x"}} {
		config := clientTLS(a.Cert, offered, client)
		config.ServerName = "localhost"
		c, err := tls.Dial("tcp", socket.Addr().String(), config)
		if err != nil {
			t.Fatalf("%q: %v", offered, err)
		}
		at, err := g.Stream().Accept()
		if err != nil {
			t.Fatal(err)
		}
		if got := c.ConnectionState().NegotiatedProtocol; got != want {
			t.Errorf("%q became %q", offered, got)
		}
		live, ok := Inspect(at)
		if !ok || live.Subject.CommonName != "ann" || !live.Until.Equal(client.Leaf.NotAfter) || len(live.Certificates) != 1 {
			t.Errorf("%+v", live)
		}
		if n := l.registry.Cut(live.Certificates[0]); n != 1 {
			t.Errorf("%d were cut", n)
		}
		c.SetReadDeadline(time.Now().Add(10 * time.Second))
		if _, err := io.ReadAll(c); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the connection lives on")
		}
		c.Close()
	}
	if err := g.Close(); err != nil {
		t.Error(err)
	}
	if err := <-served; err != nil {
		t.Error(err)
	}
}
