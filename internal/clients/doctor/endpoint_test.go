package doctor

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// TestEndpoints: servers on this machine, under names that others would use.
func TestEndpoints(t *testing.T) {
	t.Parallel()
	answer := func(status int) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if body, _ := io.ReadAll(r.Body); strings.HasPrefix(r.URL.Path, "/v3/kv/range") {
				if !strings.Contains(string(body), `"limit":20`) {
					t.Errorf("asked for %s", body)
				}
				fmt.Fprint(w, `{"kvs":[{"key":"YQ==","value":"azhzOmVuYzphZXNnY206"},{"key":"Yg==","value":"azhzAA=="}]}`)
				return
			}
			w.WriteHeader(status)
			fmt.Fprint(w, map[int]string{200: `{"etcdserver": "3.7.3", "ApiVersion": "1.50", "Config": {"Datacenter": "dc1"}}`, 403: "Permission denied"}[status])
		})
	}
	plain, forbidden, secure := httptest.NewServer(answer(200)), httptest.NewServer(answer(403)), httptest.NewTLSServer(answer(200))
	strict := httptest.NewUnstartedServer(answer(200))
	strict.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	strict.Config.ErrorLog = nil
	strict.StartTLS()
	moved := httptest.NewServer(http.RedirectHandler("http://elsewhere.example/", http.StatusFound))
	other := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"gitVersion": "v1.33"}`) }))
	for _, s := range []*httptest.Server{plain, forbidden, secure, strict, moved, other} {
		defer s.Close()
	}
	for _, c := range []struct {
		system, url string
		server      *httptest.Server
		want        []string
	}{
		{"etcd", "http://etcd.example:2379", plain, []string{"etcd-client-plaintext", "kube-secrets-plaintext"}},
		{"etcd", "https://example.com:2379", secure, []string{"etcd-client-no-auth"}},
		{"etcd", "https://example.com:2379", strict, nil},
		{"consul", "http://consul.example:8500", plain, []string{"consul-api-plaintext"}},
		{"consul", "http://consul.example:8500", forbidden, []string{"consul-api-plaintext"}},
		{"consul", "http://127.0.0.1:8500", plain, nil},
		{"docker", "tcp://engine.example:2375", plain, []string{"docker-open"}},
		{"docker", "tcp://engine.example:2376", secure, []string{"docker-no-auth"}},
		{"docker", "tcp://localhost:2375", plain, []string{"docker-local-port"}},
		{"docker", "http://engine.example:2375", moved, []string{"?"}},
		{"etcd", "https://example.com:6443", other, []string{"?"}},
		{"docker", "unix:///run/docker.sock", plain, []string{"?"}},
	} {
		x := hostOf(c.system, fstest.MapFS{})
		x.o.Endpoints.URLs = []string{c.url}
		x.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			if strings.HasPrefix(address, "elsewhere") {
				t.Errorf("%s was contacted", address)
			}
			return new(net.Dialer).DialContext(ctx, network, c.server.Listener.Addr().String())
		}
		if got := names(found(t, x)); !slices.Equal(got, c.want) {
			t.Errorf("%s at %s: %v, expected %v", c.system, c.url, got, c.want)
		}
	}
}

func FuzzPage(f *testing.F) {
	f.Add([]byte(`{"kvs":[{"key":"YQ==","value":"azhzOmVuYzo="},{"key":"Yg=="}]}`))
	f.Add([]byte(`{"kvs":null}`))
	f.Add([]byte(`[]`))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		if p, err := decodePage(data); err == nil && (p.plain > p.values || p.values > len(data)) {
			t.Errorf("%+v of %q", p, data)
		}
	})
}
