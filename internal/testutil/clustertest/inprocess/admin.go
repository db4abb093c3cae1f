package inprocess

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Request sends an HTTP request on a new connection, and returns the response.
func (m *Member) Request(conf *tls.Config, method, url, body string) (status int, data []byte) {
	m.T.Helper()
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}, Timeout: testkit.Patience}
	req, err := http.NewRequestWithContext(m.T.Context(), method, url, strings.NewReader(body))
	testkit.Check(m.T, err)
	resp, err := c.Do(req)
	testkit.Check(m.T, err)
	defer resp.Body.Close()
	data, err = io.ReadAll(resp.Body)
	testkit.Check(m.T, err)
	return resp.StatusCode, data
}

// AdminURL returns the URL of a path of the admin API.
func (m *Member) AdminURL(path string) string {
	return m.Config.Listen.Client[0].String() + "/holdfast/v1/" + path
}

// adminTLS returns the TLS configuration of the member's client context, or nil for plain HTTP.
func (m *Member) adminTLS() *tls.Config {
	if m.Config.Listen.Client[0].Scheme != "https" {
		return nil
	}
	return m.ClientTLS()
}

// Send implements api.Caller with the member's client context.
func (m *Member) Send(ctx context.Context, q api.Request) error {
	return CAClient{Member: m, TLS: m.adminTLS()}.Send(ctx, q)
}

// Call calls a route and requires success.
func Call[Req, Resp any](t testing.TB, c api.Caller, route api.Route[Req, Resp], req Req) Resp {
	t.Helper()
	resp, err := route.Call(t.Context(), c, req)
	if err != nil {
		t.Fatalf("%s: %v: %s", route.Target(req), err, fault.From(err).Hint)
	}
	return resp
}

// AdminAnswer sends an admin request with the member's client context, and returns the response.
func (m *Member) AdminAnswer(method, path, body string) (status int, data []byte) {
	m.T.Helper()
	return m.Request(m.adminTLS(), method, m.AdminURL(path), body)
}

// JSON returns the encoding of v.
func JSON(t testing.TB, v any) string {
	t.Helper()
	text, err := json.Marshal(v)
	testkit.Check(t, err)
	return string(text)
}
