package console

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/console/backend"
)

// testConsole is a Local whose cluster only counts requests.
type testConsole struct {
	*Local
	t     *testing.T
	calls atomic.Int64
}

func startConsole(t *testing.T, writable bool) *testConsole {
	t.Helper()
	c := &testConsole{t: t}
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.calls.Add(1)
		http.NotFound(w, r)
	}))
	t.Cleanup(member.Close)
	cluster := backend.NewCluster(func(bool) ([]string, *adminclient.Client, error) {
		return []string{member.URL}, adminclient.New(adminclient.Options{Endpoints: []string{member.URL}}), nil
	})
	var err error
	c.Local, err = Listen(LocalOptions{Address: netip.MustParseAddrPort("127.0.0.1:0"), Cluster: cluster, Writable: writable, Name: "private-name"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- c.Serve(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		cluster.Close()
	})
	return c
}

// send sends a request with headers that are given as name and value pairs.
func (c *testConsole) send(method, path, body string, headers ...string) (*http.Response, string) {
	r, err := http.NewRequest(method, c.URL()+path, strings.NewReader(body))
	if err != nil {
		c.t.Error(err)
		return new(http.Response), ""
	}
	r.Close = true
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for i := 0; i < len(headers); i += 2 {
		if r.Header.Set(headers[i], headers[i+1]); headers[i] == "Host" {
			r.Host = headers[i+1]
		}
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		c.t.Error(err)
		return new(http.Response), ""
	}
	defer response.Body.Close()
	data, _ := io.ReadAll(response.Body)
	return response, string(data)
}

func (c *testConsole) origin() string { return strings.TrimSuffix(c.URL(), "/") }

func (c *testConsole) redeem(link string) (*http.Response, string) {
	_, form, _ := strings.Cut(link, "#")
	return c.send("POST", "session", form, "Origin", c.origin())
}

// session signs in, and returns the headers of a data request.
func (c *testConsole) session() []string {
	response, secret := c.redeem(c.NewLink())
	if len(response.Cookies()) != 1 {
		c.t.Fatalf("signing in returned %s and no cookie", response.Status)
	}
	cookie := response.Cookies()[0]
	if !cookie.HttpOnly || cookie.SameSite != http.SameSiteStrictMode {
		c.t.Errorf("cookie = %s, want HttpOnly and SameSite=Strict", cookie)
	}
	return []string{"Holdfast-Console", "1", "Origin", c.origin(), "Cookie", cookie.Name + "=" + cookie.Value, sessionHeader, secret}
}

func TestListenOnlyOnLoopback(t *testing.T) {
	t.Parallel()
	for _, address := range []netip.AddrPort{{}, netip.MustParseAddrPort("0.0.0.0:0"), netip.MustParseAddrPort("[::]:0")} {
		if _, err := Listen(LocalOptions{Address: address}); err == nil {
			t.Errorf("Listen accepted %v", address)
		}
	}
}

func TestLinkWorksOnce(t *testing.T) {
	t.Parallel()
	c := startConsole(t, false)
	replaced, link := c.NewLink(), c.NewLink()
	for _, wrong := range []string{"", "#link=", replaced, link + "A"} {
		if response, _ := c.redeem(wrong); response.StatusCode != http.StatusUnauthorized {
			t.Errorf("the link %q returned %s", wrong, response.Status)
		}
	}
	var accepted atomic.Int32
	var browsers sync.WaitGroup
	for range 8 {
		browsers.Go(func() {
			if response, _ := c.redeem(link); response.StatusCode == http.StatusOK {
				accepted.Add(1)
			}
		})
	}
	if browsers.Wait(); accepted.Load() != 1 {
		t.Errorf("%d browsers signed in with one link", accepted.Load())
	}
}

// TestEveryRouteNeedsASession also shows that no refused request reaches the cluster.
func TestEveryRouteNeedsASession(t *testing.T) {
	t.Parallel()
	c := startConsole(t, true)
	own, other := c.session(), c.session()
	u, _ := url.Parse(c.URL())
	patterns := []string{"GET /identity"}
	for _, s := range allSections() {
		for pattern := range s.Routes {
			patterns = append(patterns, pattern)
		}
	}
	for name, change := range map[string][]string{
		"no cookie": {"Cookie", ""}, "no header": {sessionHeader, ""}, "the header of another session": other[6:],
		"a foreign host": {"Host", "example.com:" + u.Port()}, "another name of this host": {"Host", "localhost:" + u.Port()},
		"a foreign origin": {"Origin", "http://example.com"}, "another port": {"Origin", "http://127.0.0.1:1"},
		"an opaque origin": {"Origin", "null"},
	} {
		for _, pattern := range patterns {
			method, path, _ := strings.Cut(pattern, " /")
			response, body := c.send(method, path, "", append(own[:len(own):len(own)], change...)...)
			if response.StatusCode != http.StatusUnauthorized && response.StatusCode != http.StatusForbidden || strings.Contains(body, "private-name") {
				t.Errorf("%s with %s returned %s: %s", pattern, name, response.Status, body)
			}
		}
	}
	if n := c.calls.Load(); n != 0 {
		t.Errorf("refused requests caused %d calls to the cluster", n)
	}
	if _, body := c.send("GET", "identity", "", own...); !strings.Contains(body, "private-name") {
		t.Errorf("a valid session got %s", body)
	}
}

func TestReadOnly(t *testing.T) {
	t.Parallel()
	c := startConsole(t, false)
	own, tried := c.session(), 0
	for _, s := range allSections() {
		for pattern := range s.Routes {
			if method, path, _ := strings.Cut(pattern, " /"); method != "GET" {
				tried++
				if response, body := c.send(method, path, "", own...); response.StatusCode != http.StatusForbidden || !strings.Contains(body, "--write") {
					t.Errorf("%s returned %s: %s", pattern, response.Status, body)
				}
			}
		}
	}
	if n := c.calls.Load(); n != 0 || tried == 0 {
		t.Errorf("%d refused changes caused %d calls to the cluster", tried, n)
	}
}

func TestShellIsPublicAndEmpty(t *testing.T) {
	t.Parallel()
	c := startConsole(t, true)
	response, body := c.send("GET", "keys?prefix=reflected", "")
	if response.StatusCode != http.StatusOK || strings.Contains(body, "private-name") || strings.Contains(body, "reflected") || c.calls.Load() != 0 {
		t.Errorf("the shell returned %s: %s", response.Status, body)
	}
	if policy := response.Header.Get("Content-Security-Policy"); !strings.HasPrefix(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
		t.Errorf("Content-Security-Policy = %q", policy)
	}
	_, form, _ := strings.Cut(c.NewLink(), "#")
	if response, _ := c.send("POST", "session", form); response.StatusCode != http.StatusForbidden {
		t.Errorf("signing in without an Origin returned %s", response.Status)
	}
}

func TestForwardedPort(t *testing.T) {
	t.Parallel()
	c := startConsole(t, true)
	signIn := func(host, origin string) *http.Response {
		_, form, _ := strings.Cut(c.NewLink(), "#")
		response, _ := c.send("POST", "session", form, "Host", host, "Origin", origin)
		return response
	}
	for _, host := range []string{"example.com:9000", "localhost.example.com", "127.0.0.1.example.com:9000", "a.localhost:9000", "0.0.0.0:9000", "192.0.2.1:9000", "localhost:x"} {
		if got := signIn(host, "http://"+host); got.StatusCode != http.StatusForbidden {
			t.Errorf("the host %s returned %s, want 403", host, got.Status)
		}
	}
	for _, origin := range []string{"", "null", c.origin(), "http://127.0.0.1:9001", "http://localhost:9000", "https://127.0.0.1:9000"} {
		if got := signIn("127.0.0.1:9000", origin); got.StatusCode != http.StatusForbidden {
			t.Errorf("the origin %q returned %s, want 403", origin, got.Status)
		}
	}
	for _, host := range []string{"127.0.0.1:9000", "localhost:9000", "[::1]:9000"} {
		if got := signIn(host, "http://"+host).Cookies(); len(got) != 1 || got[0].Name != "holdfast-9000" {
			t.Errorf("the host %s got %v, want a cookie for the forwarded port", host, got)
		}
	}
}
