package listeners

import (
	"bufio"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func testBinder() Binder {
	return Binder{Registry: authn.NewRegistry(), Log: slog.New(slog.DiscardHandler), Now: time.Now}
}

func listen(t *testing.T, address string) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func dial(t *testing.T, to net.Addr) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", to.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestFailedBindReleasesAllSockets(t *testing.T) {
	t.Parallel()
	free := func() string { return fmt.Sprintf("127.0.0.1:%d", testkit.FreePort(t)) }
	first, second := free(), free()
	for _, c := range []struct {
		name, url string
		want      error
	}{
		{"unknown scheme", "ftp://" + second, authn.ErrConfig},
		{"address in use", "http://" + listen(t, "127.0.0.1:0").Addr().String(), syscall.EADDRINUSE},
		// Plain is set in the options, but only the scheme may allow plaintext.
		{"https without a certificate", "https://" + second, authn.ErrConfig},
	} {
		o := authn.GateOptions{Side: authn.ClientSide, Routes: authn.ServeWeb, Plain: true}
		gates, err := testBinder().Bind(t.Context(), []string{"http://" + first, c.url}, o)
		if !errors.Is(err, c.want) || gates != nil {
			t.Fatalf("%s: got %d gates and %v, want %v", c.name, len(gates), err, c.want)
		}
		listen(t, first).Close()
		listen(t, second).Close()
	}
}

func TestWebServerLimitsHeadersBySide(t *testing.T) {
	t.Parallel()
	for side, limit := range map[authn.Side]int{authn.ClientSide: 64 << 10, authn.PKISide: 16 << 10} {
		b := testBinder()
		gates, err := b.Bind(t.Context(), []string{"http://127.0.0.1:0"}, authn.GateOptions{Side: side, Routes: authn.ServeWeb})
		if err != nil {
			t.Fatal(err)
		}
		s := NewWebServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), side, WebStreams, b.Log)
		go gates[0].Serve()
		go s.Serve(Join(RoutesOf(gates, (*authn.Gate).Web)))
		t.Cleanup(func() { s.Close(); gates[0].Close() })

		// Package http accepts up to 4 KiB more than the configured limit.
		for size, want := range map[int]int{limit: http.StatusOK, limit + 5<<10: http.StatusRequestHeaderFieldsTooLarge} {
			c := dial(t, gates[0].Addr())
			fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: a\r\nPadding: %s\r\n\r\n", strings.Repeat("x", size))
			resp, err := http.ReadResponse(bufio.NewReader(c), nil)
			if err != nil {
				t.Fatal(err)
			}
			if resp.StatusCode != want {
				t.Errorf("%s side, %d bytes of headers: got status %d, want %d", side, size, resp.StatusCode, want)
			}
		}
	}
}

func TestWebServerLimitsUnauthenticatedClients(t *testing.T) {
	t.Parallel()
	for side, public := range map[authn.Side]bool{authn.PublicSide: true, authn.PKISide: true, authn.ProbeSide: true, authn.ClientSide: false, authn.PeerSide: false} {
		s, streams := NewWebServer(nil, side, 500, testBinder().Log), 500
		if public {
			streams = publicStreams
		}
		if got := s.HTTP2.MaxConcurrentStreams; got != streams {
			t.Errorf("%s side: got %d streams, want %d", side, got, streams)
		}
		// Authenticated clients keep watches open, so only their headers have a deadline.
		if s.ReadTimeout > 0 != public || s.WriteTimeout > 0 != public || s.ReadHeaderTimeout <= 0 {
			t.Errorf("%s side: timeouts are %v, %v and %v", side, s.ReadTimeout, s.WriteTimeout, s.ReadHeaderTimeout)
		}
	}
}

func TestReaderOfIsNilWithoutConnection(t *testing.T) {
	t.Parallel()
	if r := ReaderOf(t.Context()); r != nil {
		t.Errorf("got %#v, want a nil interface", r)
	}
}
