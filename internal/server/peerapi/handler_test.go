package peerapi

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testca"
)

// These IDs are too large for a JSON number.
const testCluster, testMember uint64 = 1<<63 + 1, 1<<63 + 3

func testMembers() []state.Member {
	return []state.Member{{ID: testMember, Name: "known", PeerURLs: []string{"https://a"}, ClientURLs: []string{"https://b"}, Learner: true}}
}

// fakeCluster knows testMembers. If err is set, all methods fail.
type fakeCluster struct {
	err   error
	calls atomic.Int32
}

func (c *fakeCluster) Members(context.Context) ([]state.Member, error) {
	c.calls.Add(1)
	return testMembers(), c.err
}

func (c *fakeCluster) PeerStatus(context.Context) (*PeerStatus, error) {
	c.calls.Add(1)
	return &PeerStatus{Cluster: testCluster, Members: testMembers(), Met: []uint64{testMember}}, c.err
}

func (c *fakeCluster) Replace(_ context.Context, who policy.Principal, name string, urls []string) (uint64, []state.Member, error) {
	c.calls.Add(1)
	if m := testMembers()[0]; who.Kind() != policy.Member || name != m.Name || !slices.Equal(urls, m.PeerURLs) {
		return 0, nil, c.err
	}
	return testMember, testMembers(), c.err
}

func (c *fakeCluster) handler() http.Handler {
	return NewHandler(testCluster, c, slog.New(slog.DiscardHandler))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// peerIdentity returns an identity whose certificate is issued by a new CA.
func peerIdentity(t *testing.T, r *authn.Registry) *authn.Identity {
	ca := testca.New(t, "CA")
	peer := ca.Issue("peer")
	return must(authn.New(authn.Config{
		Side: authn.PeerSide, ClientCertAuth: true, SkipClientSANVerify: true,
		TrustedCAFile: ca.CertFile(), CertFile: peer.CertFile(), KeyFile: peer.KeyFile(),
	}, authn.Env{Now: time.Now, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler), Registry: r}))
}

// servePeer serves h on a peer port, with mutual TLS or in plaintext. It returns the URL and a
// Dialer that the port accepts as a member.
func servePeer(t *testing.T, h http.Handler, scheme string) (Dialer, url.URL) {
	d := Dialer{Registry: authn.NewRegistry()}
	if scheme == "https" {
		d.Identity = peerIdentity(t, d.Registry)
	}
	gate := must(authn.NewGate(must(net.Listen("tcp", "127.0.0.1:0")), authn.GateOptions{
		Side: authn.PeerSide, Routes: authn.ServePeer | authn.ServeWeb, TLS: d.Identity, Plain: d.Identity == nil, Open: true,
		Registry: d.Registry, Log: slog.New(slog.DiscardHandler), Now: time.Now,
	}))
	s := &http.Server{Handler: h, ConnContext: authn.ConnContext}
	go gate.Serve()
	go s.Serve(gate.Web())
	t.Cleanup(func() { s.Close(); gate.Close() })
	return d, url.URL{Scheme: scheme, Host: gate.Addr().String()}
}

func TestHandlerRefusesNonMembers(t *testing.T) {
	t.Parallel()
	c := new(fakeCluster)
	for path, method := range map[string]string{membersPath: http.MethodGet, peerStatusPath: http.MethodGet, replacePath: http.MethodPost} {
		w := httptest.NewRecorder()
		c.handler().ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(`{"name":"known","peerURLs":["https://a"]}`)))
		if w.Code != http.StatusForbidden || w.Header().Get(clusterHeader) != "" || c.calls.Load() != 0 {
			t.Errorf("%s: status %d, headers %v, %d calls to the cluster", path, w.Code, w.Header(), c.calls.Load())
		}
	}
}

func TestReplaceRequiresCertificate(t *testing.T) {
	t.Parallel()
	c := new(fakeCluster)
	d, u := servePeer(t, c.handler(), "http")
	if r, err := d.Replace(t.Context(), u, "known", []string{"https://a"}); r != nil || !errors.Is(err, ErrNoResponse) || c.calls.Load() != 0 {
		t.Errorf("got %+v, %v after %d calls to the cluster", r, err, c.calls.Load())
	}
	if _, _, err := d.Members(t.Context(), u); err != nil {
		t.Errorf("a plaintext peer cannot list the members: %v", err)
	}
}

func TestReplaceRefusesInvalidRequests(t *testing.T) {
	t.Parallel()
	c := new(fakeCluster)
	d, u := servePeer(t, c.handler(), "https")
	for name, body := range map[string]any{
		"not an object": "known",
		"no URLs":       replaceRequest{Name: "known"},
		"too many URLs": replaceRequest{Name: "known", PeerURLs: make([]string, maxAddresses+1)},
		"long name":     replaceRequest{Name: strings.Repeat("x", 256), PeerURLs: []string{"https://a"}},
		"large body":    replaceRequest{Name: "known", PeerURLs: []string{strings.Repeat("x", maxReplaceBody)}},
	} {
		resp := must(d.ask(t.Context(), time.Minute, u, http.MethodPost, replacePath, body))
		resp.Body.Close()
		if resp.StatusCode != http.StatusBadRequest || c.calls.Load() != 0 {
			t.Errorf("%s: status %d after %d calls to the cluster", name, resp.StatusCode, c.calls.Load())
		}
	}
}

func TestUnavailableCluster(t *testing.T) {
	t.Parallel()
	d, u := servePeer(t, (&fakeCluster{err: io.ErrUnexpectedEOF}).handler(), "https")
	if _, members, err := d.Members(t.Context(), u); members != nil || err == nil {
		t.Errorf("Members returned %v, %v", members, err)
	}
	if s, err := d.peerStatus(t.Context(), u.String()); s != nil || err == nil {
		t.Errorf("peerStatus returned %+v, %v", s, err)
	}
	// After ErrNoResponse, the member would start with its previous ID instead of retrying.
	if r, err := d.Replace(t.Context(), u, "known", []string{"https://a"}); r != nil || err == nil || errors.Is(err, ErrNoResponse) {
		t.Errorf("Replace returned %+v, %v", r, err)
	}
}

func TestRoundTrips(t *testing.T) {
	t.Parallel()
	c := new(fakeCluster)
	d, u := servePeer(t, c.handler(), "https")
	if cluster, members, err := d.Members(t.Context(), u); err != nil || cluster != testCluster || !reflect.DeepEqual(members, testMembers()) {
		t.Errorf("Members returned %x, %+v, %v", cluster, members, err)
	}
	if s, err := d.peerStatus(t.Context(), u.String()); !reflect.DeepEqual(s, must(c.PeerStatus(t.Context()))) {
		t.Errorf("peerStatus returned %+v, %v", s, err)
	}
	for name, want := range map[string]*Replaced{"known": {testCluster, testMember, testMembers()}, "new": nil} {
		if r, err := d.Replace(t.Context(), u, name, []string{"https://a"}); err != nil || !reflect.DeepEqual(r, want) {
			t.Errorf("Replace(%q) returned %+v, %v; want %+v", name, r, err, want)
		}
	}
}
