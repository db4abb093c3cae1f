package dockerauthz

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"log/slog"
	"math/big"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testca"
)

const rules = `
users:
  ann: all
  bob: read-only
  ci: [read-only, POST /build, "POST /images/**/push", "* /containers/*/restart"]
  gone: none
others: [GET /version]
`

func TestRules(t *testing.T) {
	t.Parallel()
	r, err := ReadRules([]byte(rules))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		user, method, uri string
		want              bool
	}{
		{"ann", "POST", "/v1.41/containers/create", true},
		{"ann", "DELETE", "//odd/../path", true}, // dockerd decides
		{"bob", "GET", "/v1.41/containers/json?all=1", true},
		{"bob", "GET", "/containers/json", true},
		{"bob", "GET", "/v1.41/images/library/alpine/json", true},
		{"bob", "GET", "/v1.41/images/library%2Falpine/json", true},
		{"bob", "HEAD", "/_ping", true},
		{"bob", "POST", "/v1.41/containers/create", false},
		{"bob", "GET", "/v1.41/containers/x/attach/ws", false},
		{"bob", "GET", "/v1.41/containers/x/archive?path=/etc", false},
		{"bob", "GET", "/v1.41/containers/x/export", false},
		{"bob", "GET", "/v1.41/swarm", false},
		{"bob", "GET", "/v1.41/swarm/unlockkey", false},
		{"bob", "GET", "/v1.41/containers/x/../y/json", false},
		{"bob", "GET", "//containers/json", false},
		{"bob", "GET", "/v1.41/containers/%2e%2e/json", false},
		{"bob", "GET", "containers/json", false},
		{"bob", "GET", "", false},
		{"ci", "POST", "/v1.41/build?t=x", true},
		{"ci", "POST", "/v1.41/images/example.com/team/app/push?tag=1", true},
		{"ci", "POST", "/v1.41/images/push", false},
		{"ci", "POST", "/v1.41/containers/web/restart", true},
		{"ci", "POST", "/v1.41/containers/a/b/restart", false},
		{"ci", "POST", "/v1.41/containers/web/exec", false},
		{"ci", "GET", "/info", true},
		{"gone", "GET", "/_ping", false},
		{"gone", "GET", "/info", false},
		{"eve", "GET", "/v1.41/version", true},
		{"eve", "GET", "/v1.41/info", false},
		{"", "GET", "/v1.41/info", false},
	} {
		if got := r.Allow(c.user, c.method, c.uri); got != c.want {
			t.Errorf("%s %s %s: %v", c.user, c.method, c.uri, got)
		}
	}
	if !(*Rules)(nil).Allow("anybody", "POST", "/containers/create") {
		t.Error("without rules something is refused")
	}
	if r, err := ReadRules(nil); err != nil || r.Allow("ann", "GET", "/info") {
		t.Errorf("an empty file: %v", err)
	}
	for text, want := range map[string]string{
		"user: {ann: all}": "user is not known", "users: {ann: admin}": "expected all, read-only", "users: {ann: [read]}": "expected a method",
		"users: {ann: [GET /v1.41/info]}": "omit the API version", "users: {ann: [GET /a/../b]}": "must not", "users: {ann: [get /info]}": "expected a method",
		"users: {ann: {a: b}}": "expected all, read-only", `users: {"": all}`: "user name is empty", "users: [": "did not find",
	} {
		if _, err := ReadRules([]byte(text)); !errors.Is(err, ErrRules) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

var errRevoked = errors.New("it is revoked")

func certificate(t testing.TB, name string, until time.Time) []byte {
	t.Helper()
	template := &x509.Certificate{SerialNumber: big.NewInt(7), Subject: pkix.Name{CommonName: name}, NotBefore: until.Add(-time.Hour), NotAfter: until}
	return testca.Sign(t, template, nil, nil).CertPEM()
}

func newPlugin(t testing.TB, log *bytes.Buffer) *Plugin {
	t.Helper()
	p := New(Options{Now: time.Now, Log: slog.New(slog.NewTextHandler(log, nil)), Revoked: func(leaf *x509.Certificate) error {
		if leaf.Subject.CommonName == "mallory" {
			return errRevoked
		}
		return nil
	}})
	r, err := ReadRules([]byte(rules))
	if err != nil {
		t.Fatal(err)
	}
	p.SetRules(r)
	return p
}

func TestDecide(t *testing.T) {
	t.Parallel()
	later, past := time.Now().Add(time.Hour), time.Now().Add(-time.Minute)
	for _, c := range []struct {
		name          string
		q             map[string]any
		refused, logs string // empty: allowed, nothing
	}{
		{"local", map[string]any{"RequestMethod": "POST", "RequestUri": "/containers/create"}, "", "local socket"},
		{"ping", map[string]any{"RequestMethod": "HEAD", "RequestUri": "/_ping"}, "", ""},
		{"all", map[string]any{"User": "ann", "UserAuthNMethod": "TLS", "RequestMethod": "POST", "RequestUri": "/containers/create", "RequestPeerCertificates": [][]byte{certificate(t, "ann", later)}}, "", "user=ann"},
		{"look", map[string]any{"User": "ann", "UserAuthNMethod": "TLS", "RequestMethod": "GET", "RequestUri": "/info", "RequestPeerCertificates": [][]byte{certificate(t, "ann", later)}}, "", ""},
		{"rule", map[string]any{"User": "bob", "UserAuthNMethod": "TLS", "RequestMethod": "POST", "RequestUri": "/containers/create", "RequestPeerCertificates": [][]byte{certificate(t, "bob", later)}}, "do not allow bob to make this request (POST /containers/create)", "user=bob"},
		{"name", map[string]any{"User": "ann", "UserAuthNMethod": "TLS", "RequestMethod": "POST", "RequestUri": "/containers/create", "RequestPeerCertificates": [][]byte{certificate(t, "bob", later)}}, "do not allow bob", "user=bob"},
		{"revoked", map[string]any{"User": "mallory", "UserAuthNMethod": "TLS", "RequestMethod": "GET", "RequestUri": "/info", "RequestPeerCertificates": [][]byte{certificate(t, "mallory", later)}}, "it is revoked", "serial=7"},
		{"expired", map[string]any{"User": "ann", "UserAuthNMethod": "TLS", "RequestMethod": "GET", "RequestUri": "/info", "RequestPeerCertificates": [][]byte{certificate(t, "ann", past)}}, "has expired", "expired"},
		{"no certificate", map[string]any{"User": "ann", "UserAuthNMethod": "TLS", "RequestMethod": "GET", "RequestUri": "/info"}, "too old", "refused"},
		{"broken certificate", map[string]any{"User": "ann", "UserAuthNMethod": "TLS", "RequestMethod": "GET", "RequestUri": "/info", "RequestPeerCertificates": [][]byte{[]byte("x")}}, "certificate", "refused"},
		{"broken question", map[string]any{"User": 1}, "cannot be read", "cannot be read"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var log bytes.Buffer
			body, err := json.Marshal(c.q)
			if err != nil {
				t.Fatal(err)
			}
			w := httptest.NewRecorder()
			newPlugin(t, &log).Handler().ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/AuthZPlugin.AuthZReq", bytes.NewReader(body)))
			var a response
			if err := json.Unmarshal(w.Body.Bytes(), &a); err != nil || w.Code != http.StatusOK {
				t.Fatalf("%d %s: %v", w.Code, w.Body, err)
			}
			if a.Allow != (c.refused == "") || !strings.Contains(a.Msg, c.refused) {
				t.Errorf("%+v", a)
			}
			if !strings.Contains(log.String(), c.logs) || c.logs == "" && log.Len() > 0 {
				t.Errorf("the log says %q", log.String())
			}
		})
	}
}

// TestQueryNotLogged: a query can contain secrets, such as the values of --build-arg.
func TestQueryNotLogged(t *testing.T) {
	t.Parallel()
	for _, user := range []string{"mallory", "bob", "ci", ""} { // revoked, refused, allowed, local
		q := request{RequestMethod: "POST", RequestURI: "/v1.41/build?buildargs=%7B%22TOKEN%22%3A%22hunter2%22%7D"}
		if user != "" {
			q.User, q.UserAuthNMethod, q.RequestPeerCertificates = user, "TLS", [][]byte{certificate(t, user, time.Now().Add(time.Hour))}
		}
		var log bytes.Buffer
		a := newPlugin(t, &log).decide(q)
		if all := log.String() + a.Msg; strings.Contains(all, "hunter2") || !strings.Contains(log.String(), "uri=/v1.41/build") { // dockerd logs Msg
			t.Errorf("%q: %s", user, all)
		}
	}
}

// FuzzQuestion: what dockerd passes on of its clients. Whatever it is, there is an answer, and nobody with a certificate passes for the local root.
func FuzzQuestion(f *testing.F) {
	f.Add([]byte(`{"RequestMethod":"GET","RequestUri":"/info"}`))
	one, err := json.Marshal(request{User: "bob", UserAuthNMethod: "TLS", RequestMethod: "GET", RequestURI: "/v1.41/info", RequestPeerCertificates: [][]byte{certificate(f, "bob", time.Now().Add(time.Hour))}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(one)
	var log bytes.Buffer
	h := newPlugin(f, &log).Handler()
	f.Fuzz(func(t *testing.T, body []byte) {
		log.Reset()
		fuzztest.Bounded(t, len(body), func() {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/AuthZPlugin.AuthZReq", bytes.NewReader(body)))
			var a response
			if err := json.Unmarshal(w.Body.Bytes(), &a); err != nil || a.Allow == (a.Msg != "") {
				t.Fatalf("%s: %s (%v)", body, w.Body, err)
			}
			var q request
			if json.NewDecoder(bytes.NewReader(body)).Decode(&q) == nil && a.Allow && q.UserAuthNMethod != "" && len(q.RequestPeerCertificates) == 0 {
				t.Errorf("%s was let in without a certificate", body)
			}
		})
	})
}

// FuzzRules: a file with rules, and a request. What a rule of paths allows has a path that dockerd's router takes as it is.
func FuzzRules(f *testing.F) {
	f.Add([]byte(rules), "bob", "GET", "/v1.41/containers/json?all=1")
	f.Add([]byte("others: all"), "x", "POST", "/a")
	f.Fuzz(func(t *testing.T, text []byte, user, method, uri string) {
		fuzztest.Bounded(t, len(text)+len(uri), func() {
			r, err := ReadRules(text)
			if err != nil {
				return
			}
			rule, named := r.Users[user]
			if !named {
				rule = r.Others
			}
			if at, ok := routedPath(uri); r.Allow(user, method, uri) && !rule.all && (!ok || strings.Contains(at, "//") || strings.Contains(at+"/", "/../")) {
				t.Errorf("%q is allowed", uri)
			}
		})
	})
}
