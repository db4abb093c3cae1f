package deployment

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func testEnv() authn.Env { return authn.Env{Now: time.Now, Rand: rand.Reader} }

func newSecret(t testing.TB) certs.JoinSecret {
	s, err := certs.NewJoinSecret(rand.Reader)
	testkit.Check(t, err)
	return s
}

// listen serves h with TLS, and returns an entry named b with its address.
func listen(t *testing.T, h http.HandlerFunc) (config.ListedMember, *httptest.Server) {
	s := httptest.NewTLSServer(h)
	t.Cleanup(s.Close)
	host, port, _ := net.SplitHostPort(s.Listener.Addr().String())
	return config.ListedMember{Name: "b", Host: host, Port: port}, s
}

// honest responds with own, and counts the requests that it accepts.
func honest(secret certs.JoinSecret, own report, accepted *atomic.Int32) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_ = serveExchange(w, r, secret, func(request) response {
			accepted.Add(1)
			return response{Report: own}
		})
	}
}

func TestUnprovedResponseIsSilence(t *testing.T) {
	t.Parallel()
	secret, other, empty := newSecret(t), newSecret(t), report{Name: "b", Stage: stageEmpty}
	body, _ := json.Marshal(response{Report: empty})
	forge := func(secret certs.JoinSecret, direction string, proved []byte) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			s, _ := newSession(secret, r.TLS)
			s.prove(direction, w.Header(), proved)
			w.Write(body)
		}
	}
	var recorded atomic.Value
	genuine, _ := listen(t, func(w http.ResponseWriter, r *http.Request) {
		forge(secret, "response", body)(w, r)
		recorded.Store(w.Header().Get(proofHeader))
	})
	if r, err := call(t.Context(), testEnv(), secret, genuine, request{}); err != nil || !r.Report.vacant() {
		t.Fatalf("a genuine response gives %+v, %v", r, err)
	}
	for name, h := range map[string]http.HandlerFunc{
		"wrong secret":    forge(other, "response", body),
		"no proof":        forge(certs.JoinSecret{}, "response", body),
		"wrong direction": forge(secret, "request", body),
		"changed body":    forge(secret, "response", []byte("{}")),
		"replay on another session": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(proofHeader, recorded.Load().(string))
			w.Write(body)
		},
		"reflection": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set(proofHeader, r.Header.Get(proofHeader))
			io.Copy(w, r.Body)
		},
	} {
		to, _ := listen(t, h)
		if _, err := call(t.Context(), testEnv(), secret, to, request{}); !errors.Is(err, errUnproved) {
			t.Errorf("%s: got %v, want %v", name, err, errUnproved)
		}
	}
	genuine.Name = "c"
	if r := ask(t.Context(), testEnv(), secret, genuine, request{}); r.fact() != membership.Silent {
		t.Errorf("the response of b counts for c: %+v", r)
	}
}

func TestUnprovedRequestIsRejected(t *testing.T) {
	t.Parallel()
	var accepted atomic.Int32
	secret := newSecret(t)
	direct, server := listen(t, honest(secret, report{Name: "b"}, &accepted))
	unset, _ := listen(t, honest(certs.JoinSecret{}, report{Name: "b"}, &accepted))
	// The relay terminates TLS, and replays the valid request on its own session.
	relay, _ := listen(t, func(w http.ResponseWriter, r *http.Request) {
		if seen, _ := httputil.DumpRequest(r, true); bytes.Contains(seen, []byte(secret.Text()[5:])) {
			t.Error("the request contains the secret")
		}
		target, _ := url.Parse(server.URL)
		p := httputil.NewSingleHostReverseProxy(target)
		p.Transport = server.Client().Transport
		p.ServeHTTP(w, r)
		if w.Header().Get(proofHeader) != "" {
			t.Error("a rejected request receives a proof")
		}
	})
	for name, test := range map[string]struct {
		secret certs.JoinSecret
		to     config.ListedMember
	}{"wrong secret": {newSecret(t), direct}, "no secret": {to: direct}, "no secret on both sides": {to: unset}, "relay": {secret, relay}} {
		if _, err := call(t.Context(), testEnv(), test.secret, test.to, request{}); !errors.Is(err, errUnproved) || accepted.Load() > 0 {
			t.Errorf("%s: got %v and %d accepted requests, want %v and none", name, err, accepted.Load(), errUnproved)
		}
	}
	for _, state := range []*tls.ConnectionState{nil, {Version: tls.VersionTLS12}} {
		if _, err := newSession(secret, state); err == nil {
			t.Errorf("a session without TLS 1.3 is accepted: %+v", state)
		}
	}
}

func TestJoinMustComeFromTheListedAddress(t *testing.T) {
	t.Parallel()
	newCSR := func() []byte {
		key, err := certs.GenerateKey(rand.Reader)
		testkit.Check(t, err)
		csr, err := x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key)
		testkit.Check(t, err)
		return csr
	}
	type scene struct {
		pkitypes.JoinRequest
		listed report
		secret certs.JoinSecret
	}
	secret, csr := newSecret(t), newCSR()
	for name, test := range map[string]struct {
		change func(*scene)
		want   error
	}{
		"the listed host":             {func(*scene) {}, nil},
		"an unlisted name":            {func(s *scene) { s.Name = "x" }, errUnlisted},
		"a second peer URL":           {func(s *scene) { s.PeerURLs = append(s.PeerURLs, "https://127.0.0.2:1") }, errUnlisted},
		"no peer URL":                 {func(s *scene) { s.PeerURLs = nil }, errUnlisted},
		"the key of another host":     {func(s *scene) { s.PeerCSR = newCSR() }, errCallBack},
		"no key":                      {func(s *scene) { s.PeerCSR, s.listed.Key = nil, nil }, errCallBack},
		"a member at the address":     {func(s *scene) { s.listed.Stage = stageServing }, errCallBack},
		"another name at the address": {func(s *scene) { s.listed.Name = "c" }, errCallBack},
		"an impostor at the address":  {func(s *scene) { s.secret = newSecret(t) }, errCallBack},
	} {
		s := scene{pkitypes.JoinRequest{Name: "b", PeerURLs: []string{"https://127.0.0.1:1"}, Hosts: []string{"bank.example"}, PeerCSR: csr}, report{Name: "b", Stage: stageEmpty, Key: keyOf(csr)}, secret}
		test.change(&s)
		e, _ := listen(t, honest(s.secret, s.listed, new(atomic.Int32)))
		hosts, err := settings{entries: []config.ListedMember{e}, secret: secret}.verify(t.Context(), testEnv(), s.JoinRequest)
		if !errors.Is(err, test.want) || slices.Contains(hosts, "bank.example") {
			t.Errorf("%s: got %v for the hosts %q, want %v and only the listed host", name, err, hosts, test.want)
		}
	}
}

func FuzzExchange(f *testing.F) {
	s := session{secret: newSecret(f)}
	f.Add([]byte(`{"report":{"name":"b","stage":"serving","cluster":"1"},"join":{"peerURLs":["https://b:1"]}}`))
	f.Add([]byte("HTTP/1.1 200 OK\r\nHoldfast-Proof: 00\r\n\r\n{}"))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		if _, err := s.readResponse(bytes.NewReader(data), "b"); err == nil {
			t.Error("a response without the secret is accepted")
		}
		atHost([]string{string(data)}, "b")
		keyOf(data)
		var r response
		h := http.Header{}
		if s.prove("response", h, data); s.decode("response", h, bytes.NewReader(data), &r) == nil {
			decideEmpty(report{Name: "a", Stage: stageEmpty, Intent: "fresh"}, []report{r.Report})
			decideMember(view{Name: "a", Cluster: 1, stranded: true}, []report{r.Report})
		}
	})
}
