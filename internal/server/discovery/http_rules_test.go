package discovery

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestHTTPRules(t *testing.T) {
	t.Parallel()
	h := withRules(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), config.HTTPRules{
		Headers: map[string]string{"Access-Control-Allow-Origin": "*"}, Blocked: []string{"/v1/event", "/v1/kv/vault/", "/v1/agent/self"},
		WritesFrom: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("fd00::/8")},
	})
	for _, c := range []struct {
		method, at, from string
		want             int
	}{
		{"GET", "/v1/kv/a", "192.0.2.1:1", 200},
		{"PUT", "/v1/kv/a", "192.0.2.1:1", 403},
		{"DELETE", "/v1/kv/a", "192.0.2.1:1", 403},
		{"PUT", "/v1/kv/a", "127.0.0.9:1", 200},
		{"PUT", "/v1/kv/a", "[::ffff:127.0.0.9]:1", 200},
		{"PUT", "/v1/kv/a", "[fd00::1]:1", 200},
		{"PUT", "/v1/kv/a", "[fe80::1%eth0]:1", 403},
		{"PUT", "/v1/kv/a", "@", 200}, // a unix socket
		{"GET", "/v1/kv/vault%2Fkey", "127.0.0.1:1", 403},
		{"POST", "/holdfast/v1/undo/read", "127.0.0.1:1", 403},
		{"GET", "/holdfast/v1/quotas", "127.0.0.1:1", 403},
		{"POST", "/holdfast/v1/diagnostics", "127.0.0.1:1", 403},
		{"GET", "/v1/event/list", "127.0.0.1:1", 403},
		{"PUT", "/v1/event/fire/x", "127.0.0.1:1", 403},
	} {
		r := httptest.NewRequest(c.method, c.at, nil)
		r.RemoteAddr = c.from
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != c.want || w.Header().Get("Access-Control-Allow-Origin") != "*" {
			t.Errorf("%s %s from %s: %d %v", c.method, c.at, c.from, w.Code, w.Header())
		}
	}
}
