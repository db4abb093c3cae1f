package console

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzConsulURL checks that a bookmark leads only to a page of the console.
func FuzzConsulURL(f *testing.F) {
	for _, seed := range []string{"dc1", "dc1/services/a%2Fb/instances/n/i", "dc1/kv//x/edit", "dc1/nodes/%zz"} {
		f.Add(seed)
	}
	pages := []string{"services", "services/service", "services/instance", "nodes", "nodes/node", "kv", "kv/key"}
	f.Fuzz(func(t *testing.T, path string) {
		fuzztest.Limit(t, len(path))
		to, ok := fromConsulURL(path, "dc1")
		if u, err := url.Parse(to); ok && (err != nil || u.Host != "" || !slices.Contains(pages, u.Path)) {
			t.Errorf("%q leads to %q", path, to)
		}
	})
}

func TestStalledFormsDoNotBlockWrites(t *testing.T) {
	t.Parallel()
	c := config.Config{Consul: &config.Consul{Console: "/ui/"}}
	console := NewAgent(&c, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch token := r.Header.Get(consultypes.TokenHeader); {
		case r.URL.Path != "/v1/acl/token/self":
			io.WriteString(w, "true")
		case token == "wrong":
			w.WriteHeader(http.StatusForbidden)
		default:
			fmt.Fprintf(w, `{"SecretID": %q}`, token)
		}
	}))
	post := func(token string, body io.Reader) int {
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/ui/kv/edit?key=a", body)
		r.Header = http.Header{"Holdfast-Console": {"1"}, "Content-Type": {"application/x-www-form-urlencoded"}, consultypes.TokenHeader: {token}}
		console.ServeHTTP(w, r)
		return w.Code
	}
	expect := func(token string, size, want int) {
		t.Helper()
		if got := post(token, strings.NewReader("expected=0&encoding=lf&value="+strings.Repeat("x", size))); got != want {
			t.Errorf("%d bytes with the token %q returned %d, want %d", size, token, got, want)
		}
	}
	synctest.Test(t, func(*testing.T) {
		silence, end := io.Pipe()
		defer end.Close()
		stall := func(requests, size int) {
			for range requests {
				go post("", io.MultiReader(bytes.NewReader(make([]byte, size)), silence))
			}
			synctest.Wait()
		}
		stall(64, 64<<10)
		expect("", 100<<10, http.StatusOK)
		stall(4, 7<<20)
		for _, token := range []string{"", "wrong", "anonymous"} {
			expect(token, 100<<10, http.StatusTooManyRequests)
		}
		expect("", 100, http.StatusOK)
		expect("valid", 100<<10, http.StatusOK)
	})
	expect("", 100<<10, http.StatusOK)
}
