package adminclient

import (
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func testEnv() authn.Env {
	return authn.Env{Now: time.Now, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler)}
}

// testMembers are servers that act as members, by the name of their behavior.
type testMembers struct {
	t     *testing.T
	urls  map[string]string
	ca    string // a file with the certificate of the servers with TLS
	mu    sync.Mutex
	asked []string
}

// newTestMembers starts the servers: "up" answers, "redirects" leads to "elsewhere", and the other names say what they do.
func newTestMembers(t *testing.T) *testMembers {
	m := &testMembers{t: t, urls: map[string]string{}, ca: filepath.Join(t.TempDir(), "ca.pem")}
	refuse := func(err error) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { writeFault(w, err) }
	}
	say := func(text string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, text) }
	}
	m.start("up", say(`{"code":"up","name":"up"}`))
	m.start("second", say(`{"code":"second","name":"second"}`))
	m.start("cut off", say(`{"code":"cut off","name":"cut off","cutOff":true}`))
	m.start("no leader", refuse(errNoLeader))
	m.start("learner", refuse(fault.ErrLearner))
	m.start("busy", refuse(fault.ErrTooManyRequests))
	m.start("denies", refuse(errPermissionDenied))
	m.start("has it", refuse(pkitypes.ErrAuthorityExists))
	m.start("is older", refuse(pkitypes.ErrBadRequest.WithHint(`invalid request body: json: unknown field "new"`)))
	m.start("no member", say("<html>"))
	m.start("elsewhere", say(`{"code":"elsewhere","name":"elsewhere"}`))
	m.start("redirects", http.RedirectHandler(m.urls["elsewhere"], http.StatusTemporaryRedirect).ServeHTTP)
	m.start("hangs", func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	})
	m.start("down", nil).Close()
	m.start("resets", func(w http.ResponseWriter, _ *http.Request) { // as a port with TLS does that gets a long request without it
		conn, _, err := http.NewResponseController(w).Hijack()
		if err == nil {
			err = errors.Join(conn.(*net.TCPConn).SetLinger(0), conn.Close())
		}
		if err != nil {
			t.Error(err)
		}
	})
	strict := httptest.NewUnstartedServer(say("{}"))
	strict.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	strict.Config.ErrorLog = log.New(io.Discard, "", 0)
	strict.StartTLS()
	t.Cleanup(strict.Close)
	m.urls["wants a certificate"] = strict.URL
	if err := os.WriteFile(m.ca, certs.EncodeCertificates(strict.Certificate()), 0o600); err != nil {
		t.Fatal(err)
	}
	return m
}

func (m *testMembers) start(name string, h http.HandlerFunc) *httptest.Server {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.mu.Lock()
		m.asked = append(m.asked, name)
		m.mu.Unlock()
		h(w, r)
	}))
	m.t.Cleanup(s.Close)
	m.urls[name] = s.URL
	return s
}

// client returns a client of the named servers.
func (m *testMembers) client(names ...string) *Client {
	o := Options{TLS: authn.Outbound{CAFile: m.ca}, Env: testEnv()}
	for _, n := range names {
		o.Endpoints = append(o.Endpoints, m.urls[n])
	}
	return New(o)
}

// were returns the servers that got a request since the last call of were.
func (m *testMembers) were() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	asked := m.asked
	m.asked = nil
	return asked
}

// TestClientTriesInTurn: the client tries the next member if one gives no answer, and only then.
func TestClientTriesInTurn(t *testing.T) {
	m := newTestMembers(t)
	for _, first := range []string{"down", "no leader", "learner", "busy", "no member", "redirects", "hangs", "wants a certificate"} {
		t.Run(first, func(t *testing.T) {
			c := m.client(first, "up")
			if first == "hangs" {
				c.timeout = 200 * time.Millisecond
			}
			m.were()
			for range 2 {
				if answer, err := api.BackupCode.Create.Call(t.Context(), c, api.None{}); err != nil || answer.Code != "up" {
					t.Errorf("%+v, %v", answer, err)
				}
			}
			asked := m.were()
			if slices.Contains(asked, "elsewhere") {
				t.Error("a redirect was followed")
			}
			if n := len(asked); n < 2 || asked[n-1] != "up" || asked[n-2] != "up" {
				t.Errorf("asked %q: the one that has answered is not the first afterwards", asked)
			}
		})
	}
	for first, want := range map[string]error{"denies": errPermissionDenied, "has it": pkitypes.ErrAuthorityExists} {
		m.were()
		_, err := api.BackupCode.Create.Call(t.Context(), m.client(first, "up"), api.None{})
		if asked := m.were(); !errors.Is(err, want) || err.Error() != want.Error() || !slices.Equal(asked, []string{first}) {
			t.Errorf("%s: asked %q, %v", first, asked, err)
		}
	}
}

func TestUnknownFieldAdvisesUpgrade(t *testing.T) {
	m := newTestMembers(t)
	_, err := api.BackupCode.Create.Call(t.Context(), m.client("is older"), api.None{})
	var refusal *fault.Error
	if !errors.Is(err, pkitypes.ErrBadRequest) || !errors.As(err, &refusal) || !strings.Contains(refusal.Hint, `support "new"; upgrade`) {
		t.Errorf("got %#v", err)
	}
}

// TestUnansweredRequest: the error lists each endpoint with its reason, and has a hint.
func TestUnansweredRequest(t *testing.T) {
	m := newTestMembers(t)
	for _, c := range []struct {
		members []string
		path    string
		text    []string // what the error says of each
		hint    string
	}{
		{[]string{"down"}, "x", []string{"connection refused"}, "nothing is listening"},
		{[]string{"down", "down"}, "x", []string{"connection refused", "connection refused"}, "nothing is listening"},
		{[]string{"down", "no leader"}, "x", []string{"connection refused", "no leader"}, "`holdfast status`"},
		{[]string{"no leader", "down"}, "status", []string{"no leader", "connection refused"}, "nothing is listening"},
		{[]string{"down"}, "x?recipient=" + strings.Repeat("x", 5000), []string{"/x\": dial tcp"}, "nothing is listening"},
		{[]string{"resets"}, "x", []string{"connection reset"}, "appears to use TLS"},
		{[]string{"redirects"}, "x", []string{"responded with a redirect"}, "check that this is the client port of a Holdfast member"},
		{[]string{"learner", "busy"}, "x", []string{"not supported for learner", "too many requests"}, ""},
		{[]string{"wants a certificate"}, "x", []string{"certificate required"}, "requires a client certificate"},
		{[]string{"no member"}, "x", []string{"invalid response from"}, ""},
		{[]string{"hangs"}, "x", []string{"Client.Timeout exceeded"}, "`holdfast status`"},
		{[]string{"hangs"}, "status", []string{"Client.Timeout exceeded"}, ""},
	} {
		client := m.client(c.members...)
		if c.members[0] == "hangs" {
			client.timeout = 50 * time.Millisecond
		}
		err := client.Send(t.Context(), api.Request{Route: api.Status.Spec, Target: admintypes.AdminPrefix + c.path, Into: new(admintypes.Status)})
		if err == nil {
			t.Errorf("%q: no error", c.members)
			continue
		}
		lines := strings.Split(err.Error(), "\n")
		if len(lines) != len(c.members) || (len(lines) > 1) != strings.HasPrefix(lines[0], "no endpoint answered: ") {
			t.Errorf("%q: %v", c.members, err)
			continue
		}
		for i, line := range lines {
			if !strings.Contains(line, m.urls[c.members[i]]+": ") || !strings.Contains(line, c.text[i]) {
				t.Errorf("%q: line %d is %q", c.members, i, line)
			}
		}
		var f *fault.Error
		if hint := errors.As(err, &f) && f.Hint != ""; hint != (c.hint != "") || hint && !strings.Contains(f.Hint, c.hint) {
			t.Errorf("%q: %v has the hint %+v", c.members, err, f)
		}
		if errors.Is(err, errNoTrust) != (c.members[0] == "wants a certificate") {
			t.Errorf("%q: %v: a question of certificates: %v", c.members, err, errors.Is(err, errNoTrust))
		}
	}
	stranger := m.client("wants a certificate")
	stranger.o.TLS.CAFile = ""
	if _, err := api.ListCAs.Call(t.Context(), stranger, api.None{}); !errors.Is(err, errNoTrust) {
		t.Errorf("a server with a certificate of nobody known: %v", err)
	}
	if _, err := api.ListAccess.Call(t.Context(), m.client("down"), api.AccessQuery{Name: "text"}); strings.Contains(err.Error(), "text") {
		t.Errorf("an error shows the query: %v", err)
	}
	for _, endpoint := range []string{"ftp://x", "http://%"} {
		if _, err := api.ListCAs.Call(t.Context(), New(Options{Endpoints: []string{endpoint}}), api.None{}); !errors.Is(err, ErrEndpoint) {
			t.Errorf("%s: %v", endpoint, err)
		}
	}
	if _, err := api.ListCAs.Call(t.Context(), New(Options{}), api.None{}); !errors.Is(err, ErrEndpoint) {
		t.Errorf("without an endpoint: %v", err)
	}
}

// TestStatusOfClusterInParts: the status of a member that is cut off is used only if no other member answers.
func TestStatusOfClusterInParts(t *testing.T) {
	m := newTestMembers(t)
	for _, c := range []struct {
		members []string
		want    string
	}{
		{[]string{"up", "cut off"}, "up"},
		{[]string{"cut off", "down", "second"}, "second"},
		{[]string{"down", "cut off", "denies"}, "cut off"},
		{[]string{"down"}, ""},
		{[]string{"denies", "up"}, ""},
	} {
		if answer, err := m.client(c.members...).Status(t.Context()); answer.Name != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%q: %q, %v", c.members, answer.Name, err)
		}
	}
}

// FuzzEndpoint uses any text as an endpoint from the command line.
func FuzzEndpoint(f *testing.F) {
	for _, s := range []string{"", "https://a:1", "unix:///run/x", "a:1", "%", "ftp://x"} {
		f.Add(s)
	}
	c := New(Options{Env: testEnv()})
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if _, base, err := c.open(text); err == nil && base == "" {
			t.Errorf("%q leads nowhere", text)
		}
	})
}
