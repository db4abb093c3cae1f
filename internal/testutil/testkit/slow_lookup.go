package testkit

import (
	"context"
	"net"
	"net/http/httptrace"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// OutlastsSlowLookup checks that call connects to HOST:PORT although the lookup takes as long as it
// does behind a dead name server. The time is simulated, and the server closes every connection.
// The test must not be parallel, because concurrent lookups of one name are shared.
func OutlastsSlowLookup(t *testing.T, call func(ctx context.Context, address string)) {
	t.Helper()
	// This lookup also creates the resolver's global channels outside the bubble.
	l, err := net.Listen("tcp", "localhost:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			_ = c.Close()
		}
	}()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	synctest.Test(t, func(t *testing.T) {
		var connected atomic.Bool
		call(httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
			DNSStart: func(httptrace.DNSStartInfo) {
				select {
				case <-time.After(5100 * time.Millisecond):
				case <-t.Context().Done():
				}
			},
			ConnectDone: func(_, _ string, err error) { connected.CompareAndSwap(false, err == nil) },
		}), net.JoinHostPort("localhost", port))
		if !connected.Load() {
			t.Error("the call returned without a connection, but should have waited for the lookup")
		}
	})
}
