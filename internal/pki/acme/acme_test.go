package acme

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	client "golang.org/x/crypto/acme"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/egress"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

type plainSecrets struct{}

// Seal puts random bytes before the secret, as a real one does: no two nonces are equal.
func (plainSecrets) Seal(purpose, place string, secret []byte) ([]byte, error) {
	b := make([]byte, 8)
	_, err := rand.Read(b)
	return append(b, purpose+"|"+place+"|"+string(secret)...), err
}

func (plainSecrets) Open(purpose, place string, sealed []byte) ([]byte, error) {
	if len(sealed) < 8 {
		return nil, errors.New("too short")
	}
	secret, ok := bytes.CutPrefix(sealed[8:], []byte(purpose+"|"+place+"|"))
	if !ok {
		return nil, errors.New("sealed for something else")
	}
	return secret, nil
}

// house is a cluster with the authority web, which serves ACME at two members. Names lead to this test's own host.
type house struct {
	t       testing.TB
	own     *authority.Authority
	admin   policy.Principal
	members [2]*Server
	webs    [2]*httptest.Server
	ahead   atomic.Int64

	mu    sync.Mutex
	pages map[string]string // what the host with the proofs serves
	host  *httptest.Server

	refused []authority.PublicRefusal // the audit log, under mu
}

func (h *house) now() time.Time { return onemember.Now().Add(time.Duration(h.ahead.Load())) }

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newHouse(t testing.TB) *house {
	t.Helper()
	h := &house{t: t, admin: policy.NewHolder("admin", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true), pages: map[string]string{}}
	c, log, system, nowhere := onemember.Start(t), slog.New(slog.DiscardHandler), policy.NewSystem("holdfast"), func() []string { return nil }
	h.own = authority.New(authority.Options{
		Core: c, Secrets: plainSecrets{}, System: system, Cluster: onemember.Cluster, Member: onemember.Member, Now: h.now, Rand: rand.Reader, Log: log,
		Secret: func() []byte { return make([]byte, 32) }, Endpoints: nowhere, AllEndpoints: nowhere,
		Credentials: CredentialRows(), Refused: func(r authority.PublicRefusal) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.refused = append(h.refused, r)
		},
	})
	first, err := authority.NewBootstrap(certs.Source{Now: h.now(), Rand: rand.Reader}, onemember.Cluster)
	check(t, err)
	check(t, errors.Join(h.own.ClusterIssuers.Establish(t.Context(), first), h.own.ClusterIssuers.Load(t.Context())))
	p := certs.DefaultPolicy()
	p.SANs, p.Wildcards = []string{"dns:**.example", "ip:127.0.0.0/8"}, true
	_, err = h.own.Lifecycle.Create(t.Context(), h.admin, authority.CreateRequest{Name: "web", Mode: pkitypes.ModeSelfSigned, Policy: &p})
	check(t, err)
	h.host = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.mu.Lock()
		page, ok := h.pages[r.URL.Path]
		h.mu.Unlock()
		if to, is := strings.CutPrefix(page, "-> "); is {
			http.Redirect(w, r, to, http.StatusFound)
		} else if !ok {
			http.NotFound(w, r)
		}
		io.WriteString(w, page)
	}))
	t.Cleanup(h.host.Close)
	for i := range h.members {
		s := New(Options{
			Authority: h.own, Core: c, System: system, Secrets: plainSecrets{}, Log: log, Env: authn.Env{Now: h.now, Rand: rand.Reader, Log: log},
			Account: func(id string) policy.Principal { return policy.NewSystem("ACME account " + id) },
		})
		_, s.dial.http, err = net.SplitHostPort(h.host.Listener.Addr().String())
		check(t, err)
		s.dial.allowed = func(to netip.Addr) bool { return to.IsLoopback() }
		h.members[i], h.webs[i] = s, httptest.NewTLSServer(s)
		t.Cleanup(h.webs[i].Close)
	}
	check(t, h.members[0].Change(t.Context(), h.admin, "web", pkitypes.ACMESettings{On: true}))
	return h
}

func (h *house) serve(path, text string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pages[path] = text
}

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	return k
}

// client returns a client that asks the members in turn, whatever URL it was given.
func (h *house) client(k crypto.Signer) *client.Client {
	var n atomic.Int64
	return &client.Client{Key: k, DirectoryURL: h.webs[0].URL + "/acme/web/directory", HTTPClient: &http.Client{Transport: turns{h, &n}}}
}

type turns struct {
	h *house
	n *atomic.Int64
}

// RoundTrip implements http.RoundTripper. The Host stays as it was, as behind a load balancer.
func (c turns) RoundTrip(r *http.Request) (*http.Response, error) {
	web := c.h.webs[c.n.Add(1)%2]
	to, err := url.Parse(web.URL)
	if err != nil {
		return nil, err
	}
	r = r.Clone(r.Context())
	r.Host, r.URL.Host = r.URL.Host, to.Host
	return web.Client().Transport.RoundTrip(r)
}

// issue gets a certificate by http-01.
func (h *house) issue(c *client.Client, id client.AuthzID) ([][]byte, crypto.Signer) {
	h.t.Helper()
	ctx := context.Background()
	o, err := c.AuthorizeOrder(ctx, []client.AuthzID{id})
	check(h.t, err)
	z, err := c.GetAuthorization(ctx, o.AuthzURLs[0])
	check(h.t, err)
	for _, one := range z.Challenges {
		if one.Type != "http-01" {
			continue
		}
		text, err := c.HTTP01ChallengeResponse(one.Token)
		check(h.t, err)
		h.serve(c.HTTP01ChallengePath(one.Token), text+"\n")
		_, err = c.Accept(ctx, one)
		check(h.t, err)
	}
	if o, err = c.WaitOrder(ctx, o.URI); err != nil {
		h.t.Fatal(err)
	}
	k := newKey(h.t)
	t := &x509.CertificateRequest{DNSNames: []string{id.Value}}
	if id.Type == "ip" {
		t = &x509.CertificateRequest{IPAddresses: []net.IP{net.ParseIP(id.Value)}}
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, t, k)
	check(h.t, err)
	chain, _, err := c.CreateOrderCert(ctx, o.FinalizeURL, csr, true)
	check(h.t, err)
	return chain, k
}

// kindOf returns the kind of the problem that a client was told.
func kindOf(err error) string {
	var e *client.Error
	if !errors.As(err, &e) {
		return fmt.Sprint(err)
	}
	return strings.TrimPrefix(e.ProblemType, problemPrefix)
}

// TestWhole: a client of the Go project goes through everything, each request at another member than the one before.
func TestWhole(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	c := h.client(newKey(t))
	account, err := c.Register(ctx, &client.Account{Contact: []string{"mailto:a@example.com"}}, client.AcceptTOS)
	check(t, err)
	chain, key := h.issue(c, client.AuthzID{Type: "ip", Value: "127.0.0.1"})
	leaf, err := x509.ParseCertificate(chain[0])
	check(t, err)
	if len(chain) != 2 || len(leaf.IPAddresses) != 1 || leaf.Subject.CommonName != "127.0.0.1" {
		t.Errorf("%d certificates, the first for %v, %q", len(chain), leaf.IPAddresses, leaf.Subject.CommonName)
	}
	if _, err := c.Register(ctx, &client.Account{}, client.AcceptTOS); !errors.Is(err, client.ErrAccountAlreadyExists) {
		t.Errorf("the second registration: %v", err)
	}
	old, next := c.Key, newKey(t)
	check(t, c.AccountKeyRollover(ctx, next))
	c.Key = old
	if kind := kindOf(c.RevokeCert(ctx, nil, chain[0], 0)); kind != "malformed" {
		t.Errorf("the former key of an account signs for it: %s", kind)
	}
	other := h.client(newKey(t))
	_, err = other.Register(ctx, &client.Account{}, client.AcceptTOS)
	check(t, err)
	if kind := kindOf(other.RevokeCert(ctx, nil, chain[0], 0)); kind != "unauthorized" {
		t.Errorf("another account revokes the certificate: %s", kind)
	}
	if kind := kindOf(other.AccountKeyRollover(ctx, next)); kind != "malformed" {
		t.Errorf("another account takes the key: %s", kind)
	}
	if kind := kindOf(other.RevokeCert(ctx, newKey(t), chain[0], 0)); kind != "unauthorized" {
		t.Errorf("another key revokes the certificate: %s", kind)
	}
	check(t, other.RevokeCert(ctx, key, chain[0], client.CRLReasonKeyCompromise))
	n, err := h.own.Directory.Lookup(ctx, "web")
	check(t, err)
	if s, err := h.own.Responder.Status(ctx, n, leaf.SerialNumber); err != nil || s.RevokedAt.IsZero() || s.Reason != 1 {
		t.Errorf("after the revocation: %+v %v", s, err)
	}
	c = h.client(next)
	if again, err := c.GetReg(ctx, ""); err != nil || again.URI != account.URI {
		t.Errorf("the account of the new key: %+v %v", again, err)
	}
	check(t, c.DeactivateReg(ctx))
	if _, err := c.AuthorizeOrder(ctx, client.DomainIDs("a.example")); err == nil {
		t.Error("a deactivated account orders")
	}
}

// sender sends requests of its own making.
type sender struct {
	t   testing.TB
	h   *house
	key *ecdsa.PrivateKey
	kid string
}

func (s *sender) jwk() string {
	b, err := s.key.PublicKey.Bytes()
	check(s.t, err)
	return fmt.Sprintf(`{"crv":"P-256","kty":"EC","x":%q,"y":%q}`, encoding.EncodeToString(b[1:33]), encoding.EncodeToString(b[33:]))
}

func (s *sender) nonce() string {
	w := httptest.NewRecorder()
	s.h.members[0].ServeHTTP(w, httptest.NewRequestWithContext(context.Background(), http.MethodHead, "https://m/acme/web/new-nonce", nil))
	return w.Header().Get("Replay-Nonce")
}

// sign returns a message. Each change is made to the protected header.
func (s *sender) sign(path, payload string, changes map[string]any) string {
	head := map[string]any{"alg": "ES256", "nonce": s.nonce(), "url": "https://m/acme/web/" + path, "kid": s.kid}
	if s.kid == "" {
		delete(head, "kid")
		head["jwk"] = json.RawMessage(s.jwk())
	}
	for k, v := range changes {
		if head[k] = v; v == nil {
			delete(head, k)
		}
	}
	data, err := json.Marshal(head)
	check(s.t, err)
	text := encoding.EncodeToString(data) + "." + encoding.EncodeToString([]byte(payload))
	sum := sha256.Sum256([]byte(text))
	a, b, err := ecdsa.Sign(rand.Reader, s.key, sum[:])
	check(s.t, err)
	signature := append(a.FillBytes(make([]byte, 32)), b.FillBytes(make([]byte, 32))...)
	protected, body, _ := strings.Cut(text, ".")
	return fmt.Sprintf(`{"protected":%q,"payload":%q,"signature":%q}`, protected, body, encoding.EncodeToString(signature))
}

// post sends a body to a member, and returns the answer and the kind of the problem in it.
func (s *sender) post(member int, path, body string) (*httptest.ResponseRecorder, string) {
	r := httptest.NewRequestWithContext(authority.WithPublicRequest(context.Background()), http.MethodPost, "https://m/acme/web/"+path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/jose+json")
	w := httptest.NewRecorder()
	s.h.members[member].ServeHTTP(w, r)
	var p problem
	if w.Header().Get("Content-Type") == "application/problem+json" {
		check(s.t, json.Unmarshal(w.Body.Bytes(), &p))
		if p.Detail == "" || p.Status != w.Code {
			s.t.Errorf("%s: a problem without a reason: %d %s", path, w.Code, w.Body)
		}
	}
	return w, strings.TrimPrefix(p.Type, problemPrefix)
}

func newSender(h *house) *sender {
	h.t.Helper()
	s := &sender{t: h.t, h: h, key: newKey(h.t)}
	w, kind := s.post(0, "new-account", s.sign("new-account", `{}`, nil))
	if kind != "" {
		h.t.Fatal(w.Body)
	}
	s.kid = w.Header().Get("Location")
	return s
}

// TestMessages: what is not signed as it has to be is refused, with the reason.
func TestMessages(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s := newSender(h)
	order := `{"identifiers":[{"type":"dns","value":"a.example"}]}`
	good := s.sign("new-order", order, nil)
	if w, kind := s.post(0, "new-order", good); kind != "" {
		t.Fatal(w.Body)
	}
	if w, kind := s.post(1, "new-order", good); kind != "badNonce" || w.Header().Get("Replay-Nonce") == "" {
		t.Errorf("a request that is sent again to another member: %d %s", w.Code, w.Body)
	}
	stranger := &sender{t: h.t, h: h, key: newKey(t), kid: s.kid}
	stale := s.sign("new-order", order, nil)
	for _, c := range []struct{ name, body, want string }{
		{"no JSON", "hello", "malformed"}, {"nothing", "", "malformed"}, {"more behind it", s.sign("new-order", order, nil) + "{}", "malformed"},
		{"an unprotected header", strings.Replace(s.sign("new-order", order, nil), "{", `{"header":{},`, 1), "malformed"},
		{"too long", strings.Repeat(" ", maxBody) + s.sign("new-order", order, nil), "malformed"},
		{"signed for another URL", s.sign("new-account", order, nil), "unauthorized"},
		{"signed for another host", s.sign("new-order", order, map[string]any{"url": "https://other/acme/web/new-order"}), "unauthorized"},
		{"signed by another key", stranger.sign("new-order", order, nil), "malformed"},
		{"no algorithm", s.sign("new-order", order, map[string]any{"alg": "none"}), "badSignatureAlgorithm"},
		{"a shared secret", s.sign("new-order", order, map[string]any{"alg": "HS256"}), "badSignatureAlgorithm"},
		{"another algorithm", s.sign("new-order", order, map[string]any{"alg": "ES384"}), "badSignatureAlgorithm"},
		{"no nonce", s.sign("new-order", order, map[string]any{"nonce": nil}), "badNonce"},
		{"a nonce of one's own", s.sign("new-order", order, map[string]any{"nonce": "AAAAAAAAAAAAAAAA"}), "badNonce"},
		{"a key in place of the account", s.sign("new-order", order, map[string]any{"kid": nil, "jwk": json.RawMessage(s.jwk())}), "malformed"},
		{"key and account", s.sign("new-order", order, map[string]any{"jwk": json.RawMessage(s.jwk())}), "malformed"},
		{"an unknown account", s.sign("new-order", order, map[string]any{"kid": "https://m/acme/web/account/00000000000000000000000000000000"}), "accountDoesNotExist"},
		{"an account of another authority", s.sign("new-order", order, map[string]any{"kid": strings.Replace(s.kid, "/web/", "/other/", 1)}), "accountDoesNotExist"},
		{"an extension", s.sign("new-order", order, map[string]any{"crit": []string{"exp"}}), "malformed"},
		{"no identifiers", s.sign("new-order", `{}`, nil), "malformed"},
		{"no payload", s.sign("new-order", ``, nil), "malformed"},
		{"a past date", s.sign("new-order", `{"identifiers":[{"type":"dns","value":"a.example"}],"notAfter":"2001-01-01T00:00:00Z"}`, nil), "malformed"},
		{"a name that the policy does not allow", s.sign("new-order", `{"identifiers":[{"type":"dns","value":"a.example.com"}]}`, nil), "rejectedIdentifier"},
		{"an address that the policy does not allow", s.sign("new-order", `{"identifiers":[{"type":"ip","value":"10.0.0.1"}]}`, nil), "rejectedIdentifier"},
		{"an address as a name", s.sign("new-order", `{"identifiers":[{"type":"dns","value":"127.0.0.1"}]}`, nil), "malformed"},
		{"a mail address", s.sign("new-order", `{"identifiers":[{"type":"email","value":"a@b.example"}]}`, nil), "unsupportedIdentifier"},
	} {
		if w, kind := s.post(0, "new-order", c.body); kind != c.want {
			t.Errorf("%s: %d %s, want %s", c.name, w.Code, w.Body, c.want)
		}
	}
	if h.ahead.Store(int64(2 * nonceTTL)); true {
		if _, kind := s.post(0, "new-order", stale); kind != "badNonce" {
			t.Errorf("a nonce of two hours ago: %q", kind)
		}
		late := s.sign("new-order", order, nil)
		h.ahead.Store(0)
		if _, kind := s.post(0, "new-order", late); kind != "badNonce" {
			t.Errorf("a nonce from in two hours: %q", kind)
		}
	}
	for _, key := range []string{`{}`, `{"kty":"oct","k":"AA"}`, `{"kty":"EC","crv":"P-256","x":"AA","y":"AA"}`, `{"kty":"RSA","n":"w","e":"AQAB"}`, `{"kty":"RSA","n":"` + strings.Repeat("x", 170) + `","e":"AQAB"}`, strings.Replace(s.jwk(), "{", `{"d":"AA",`, 1)} {
		if _, kind := s.post(0, "new-account", s.sign("new-account", `{}`, map[string]any{"kid": nil, "jwk": json.RawMessage(key)})); kind != "badPublicKey" {
			t.Errorf("the key %s: %s", key, kind)
		}
	}
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "https://m/acme/client/directory", nil)
	w := httptest.NewRecorder()
	if h.members[0].ServeHTTP(w, r); w.Code != http.StatusNotFound {
		t.Errorf("an authority that is off: %d", w.Code)
	}
	for _, name := range []string{"client", "member", "admin", "root"} {
		if err := h.members[0].Change(t.Context(), h.admin, name, pkitypes.ACMESettings{On: true}); err == nil {
			t.Errorf("ACME is on for the cluster's own authority %s", name)
		}
	}
	if err := h.members[0].Change(t.Context(), policy.Principal{}, "web", pkitypes.ACMESettings{On: true}); err == nil {
		t.Error("a stranger changes the settings")
	}
}

// begin orders a certificate for the host of the proofs. It returns the paths of order and proof, and the token.
func (s *sender) begin(value string) (orderPath, proofPath, token string) {
	s.t.Helper()
	kind := "dns"
	if net.ParseIP(value) != nil {
		kind = "ip"
	}
	w, problem := s.post(0, "new-order", s.sign("new-order", fmt.Sprintf(`{"identifiers":[{"type":%q,"value":%q}]}`, kind, value), nil))
	if problem != "" {
		s.t.Fatal(w.Body)
	}
	orderPath = strings.TrimPrefix(w.Header().Get("Location"), "https://m/acme/web/")
	path := strings.Replace(orderPath, "order/", "authz/", 1) + "/0"
	w, _ = s.post(1, path, s.sign(path, "", nil))
	var z struct{ Challenges []challenge }
	check(s.t, json.Unmarshal(w.Body.Bytes(), &z))
	return orderPath, strings.TrimPrefix(z.Challenges[0].URL, "https://m/acme/web/"), z.Challenges[0].Token
}

// finish proves the only name of an order, an address of this host, and gets the certificate.
func (s *sender) finish(order string) {
	s.t.Helper()
	s.prove(order)
	if w, kind := s.finalize(order, newCSR(s.t, newKey(s.t), "127.0.0.1")); kind != "" || !strings.Contains(w.Body.String(), `"status":"valid"`) {
		s.t.Fatal(w.Body)
	}
}

// TestProofs: a name is proven only by the right text at the right place, and a certificate has only proven names.
func TestProofs(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s, other := newSender(h), newSender(h)
	k, err := parseKey([]byte(s.jwk()))
	check(t, err)
	good := func(token string) string { return token + "." + k.thumbprint() }
	for _, c := range []struct {
		name string
		page func(token string) string
		want string
	}{
		{"right", good, statusValid},
		{"with an end of line", func(token string) string { return good(token) + "\r\n" }, statusValid},
		{"behind a redirect", func(token string) string {
			h.serve(wellKnown+"x"+token, good(token))
			return "-> " + wellKnown + "x" + token
		}, statusValid},
		{"nothing", func(string) string { return "" }, statusInvalid},
		{"only the token", func(token string) string { return token }, statusInvalid},
		{"more behind it", func(token string) string { return good(token) + " x" }, statusInvalid},
		{"a redirect to another path", func(token string) string { h.serve("/x", good(token)); return "-> /x" }, statusInvalid},
		{"a redirect to another host", func(token string) string { return "-> http://127.0.0.2" + wellKnown + token }, statusInvalid},
		{"a redirect to another port", func(token string) string { return "-> http://127.0.0.1:2379" + wellKnown + token }, statusInvalid},
		{"a circle", func(token string) string { return "-> " + wellKnown + token }, statusInvalid},
	} {
		order, path, token := s.begin("127.0.0.1")
		h.serve(wellKnown+token, c.page(token))
		if _, kind := other.post(0, path, other.sign(path, "{}", nil)); kind != "unauthorized" {
			t.Errorf("%s: another account proves the name: %q", c.name, kind)
		}
		w, _ := s.post(1, path, s.sign(path, "{}", nil))
		var out challenge
		check(t, json.Unmarshal(w.Body.Bytes(), &out))
		if out.Status != c.want || out.Status == statusInvalid && (out.Error == nil || out.Error.Detail == "") {
			t.Errorf("%s: %s", c.name, w.Body)
		}
		csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{"b.example"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}, newKey(t))
		check(t, err)
		want := map[string]string{statusValid: "badCSR", statusInvalid: "orderNotReady"}[c.want]
		body := fmt.Sprintf(`{"csr":%q}`, encoding.EncodeToString(csr))
		if w, kind := s.post(0, order+"/finalize", s.sign(order+"/finalize", body, nil)); kind != want {
			t.Errorf("%s: a certificate with a name more: %d %s", c.name, w.Code, w.Body)
		}
	}
}

// TestNeverConnects: names that lead to the member's own host or to metadata are refused before anything is sent.
func TestNeverConnects(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s := newSender(h)
	var touched atomic.Int64
	h.host.Config.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { touched.Add(1) })
	for _, m := range h.members {
		m.dial.allowed = egress.Reachable
	}
	_, path, _ := s.begin("127.0.0.1")
	w, _ := s.post(0, path, s.sign(path, "{}", nil))
	if !strings.Contains(w.Body.String(), blockedAddress) || touched.Load() != 0 {
		t.Errorf("%s, after %d requests to the member's own host", w.Body, touched.Load())
	}
	for _, m := range h.members {
		m.dial.allowed = func(netip.Addr) bool { return true }
	}
	check(t, h.members[0].Change(t.Context(), h.admin, "web", pkitypes.ACMESettings{On: true, Networks: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}))
	_, path, _ = s.begin("127.0.0.1")
	if w, _ := s.post(0, path, s.sign(path, "{}", nil)); !strings.Contains(w.Body.String(), blockedAddress) || touched.Load() != 0 {
		t.Errorf("%s, after %d requests outside the networks of the settings", w.Body, touched.Load())
	}
}

// TestExternal: with external accounts a key of an admin admits one account, and only for the key that it was signed for.
func TestExternal(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	m := h.members[0]
	check(t, m.Change(t.Context(), h.admin, "web", pkitypes.ACMESettings{On: true, External: true}))
	made, err := m.NewExternalKey(t.Context(), h.admin, "web")
	check(t, err)
	secret, err := encoding.DecodeString(made.Key)
	check(t, err)
	s, other := &sender{t: h.t, h: h, key: newKey(t)}, &sender{t: h.t, h: h, key: newKey(t)}
	if _, kind := s.post(0, "new-account", s.sign("new-account", `{}`, nil)); kind != "externalAccountRequired" {
		t.Errorf("without a key of an admin: %q", kind)
	}
	if kind := s.bind(made.ID, []byte("guess"), s.jwk()); kind != "unauthorized" {
		t.Errorf("with another secret: %q", kind)
	}
	if kind := s.bind(made.ID, secret, other.jwk()); kind != "unauthorized" {
		t.Errorf("signed for another key: %q", kind)
	}
	if kind := s.bind(made.ID, secret, s.jwk()); kind != "" {
		t.Errorf("as it has to be: %q", kind)
	}
	if kind := other.bind(made.ID, secret, other.jwk()); kind != "unauthorized" {
		t.Errorf("the second account with one key: %q", kind)
	}
}

// TestRenewalInfo: a client hears when to renew, and to do it now once the certificate is revoked. An order replaces a certificate once.
func TestRenewalInfo(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	key := newKey(t)
	c := h.client(key)
	account, err := c.Register(ctx, &client.Account{}, client.AcceptTOS)
	check(t, err)
	chain, _ := h.issue(c, client.AuthzID{Type: "ip", Value: "127.0.0.1"})
	leaf, err := x509.ParseCertificate(chain[0])
	check(t, err)
	id := encoding.EncodeToString(leaf.AuthorityKeyId) + "." + encoding.EncodeToString(leaf.SerialNumber.Bytes())
	window := func() (w struct {
		SuggestedWindow struct{ Start, End time.Time }
	}) {
		r := httptest.NewRecorder()
		h.members[1].ServeHTTP(r, httptest.NewRequestWithContext(ctx, http.MethodGet, "https://m/acme/web/renewal-info/"+id, nil))
		check(t, json.Unmarshal(r.Body.Bytes(), &w))
		if r.Code != http.StatusOK || r.Header().Get("Retry-After") == "" || !w.SuggestedWindow.End.After(w.SuggestedWindow.Start) {
			t.Errorf("%d %s", r.Code, r.Body)
		}
		return w
	}
	if w := window(); w.SuggestedWindow.Start.Before(h.now().Add(50*24*time.Hour)) || w.SuggestedWindow.End.After(leaf.NotAfter) {
		t.Errorf("a certificate until %s is to be renewed in %+v", leaf.NotAfter, w)
	}
	s := &sender{t: h.t, h: h, key: key, kid: "https://m" + strings.TrimPrefix(account.URI, h.webs[0].URL)}
	order := fmt.Sprintf(`{"identifiers":[{"type":"ip","value":"127.0.0.1"}],"replaces":%q}`, id)
	other := newSender(h)
	foreign := other.order(order)
	if foreign.problem != "" || foreign.Replaces != "" {
		t.Fatalf("another account names the certificate: %+v", foreign)
	}
	other.finish(foreign.path) // replaces nothing
	w, kind := s.post(0, "new-order", s.sign("new-order", order, nil))
	if kind != "" {
		t.Fatal(w.Body)
	}
	s.finish(strings.TrimPrefix(w.Header().Get("Location"), "https://m/acme/web/"))
	if _, kind := s.post(0, "new-order", s.sign("new-order", order, nil)); kind != "alreadyReplaced" {
		t.Errorf("the second order that replaces the certificate: %q", kind)
	}
	_, err = h.own.Revoker.Revoke(ctx, h.admin, authority.RevokeRequest{Authority: "web", Certificate: leaf})
	check(t, err)
	if w := window(); w.SuggestedWindow.End.After(h.now()) {
		t.Errorf("a revoked certificate is to be renewed in %+v", w)
	}
	for _, bad := range []string{"", "x", "AA.AA", ".", id + "AA"} {
		r := httptest.NewRecorder()
		if h.members[0].ServeHTTP(r, httptest.NewRequestWithContext(ctx, http.MethodGet, "https://m/acme/web/renewal-info/"+bad, nil)); r.Code < 400 || r.Code > 499 {
			t.Errorf("the certificate %q: %d", bad, r.Code)
		}
	}
}

// TestRates: strangers cannot send any number of requests, and an account does not keep others from theirs.
func TestRates(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s, other := newSender(h), newSender(h)
	kind := ""
	for n := 2; kind == ""; n++ {
		if _, kind = s.post(0, "new-account", (&sender{t: t, h: h, key: s.key}).sign("new-account", `{}`, nil)); n > maxPerAddressMinute+1 {
			t.Fatalf("%d registrations in a minute", n)
		}
	}
	if kind != "rateLimited" {
		t.Errorf("too many registrations: %q", kind)
	}
	if _, kind := other.post(0, "new-order", other.sign("new-order", `{"identifiers":[{"type":"dns","value":"a.example"}]}`, nil)); kind != "" {
		t.Errorf("an account is refused because of them: %q", kind)
	}
}

// TestClean: orders and used nonces go when they have ended, accounts stay.
func TestClean(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s := newSender(h)
	s.begin("a.example")
	count := func(prefix string) int64 {
		n, err := h.members[0].count(t.Context(), prefix)
		check(t, err)
		return n
	}
	check(t, h.members[0].Clean(t.Context()))
	if count(caspace.ACMEOrderRows) != 1 || count(caspace.ACMENonceRows) != 3 {
		t.Errorf("%d orders, %d nonces", count(caspace.ACMEOrderRows), count(caspace.ACMENonceRows))
	}
	h.ahead.Store(int64(orderTTL + time.Minute))
	check(t, h.members[0].Clean(t.Context()))
	if count(caspace.ACMEOrderRows) != 0 || count(caspace.ACMENonceRows) != 0 || count(caspace.ACMEAccountRows) != 1 {
		t.Errorf("a day later: %d orders, %d nonces, %d accounts", count(caspace.ACMEOrderRows), count(caspace.ACMENonceRows), count(caspace.ACMEAccountRows))
	}
	idle := newSender(h)
	h.ahead.Store(int64(idleAccountTTL + 2*orderTTL))
	check(t, h.members[0].Clean(t.Context()))
	if count(caspace.ACMEAccountRows) != 1 || count(caspace.ACMEKeyRows) != 1 {
		t.Errorf("a month later: %d accounts, %d keys; only the one that has ordered stays", count(caspace.ACMEAccountRows), count(caspace.ACMEKeyRows))
	}
	if _, kind := idle.post(0, "new-order", idle.sign("new-order", `{}`, nil)); kind != "accountDoesNotExist" {
		t.Errorf("the idle account: %q", kind)
	}
}

// TestTLSProof: tls-alpn-01 needs the protocol, one name, and the digest in a critical extension.
func TestTLSProof(t *testing.T) {
	t.Parallel()
	c := &client.Client{Key: newKey(t)}
	cert, err := c.TLSALPN01ChallengeCert("token", "a.example")
	check(t, err)
	k, err := parseKey([]byte((&sender{t: t, key: c.Key.(*ecdsa.PrivateKey)}).jwk()))
	check(t, err)
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{protocolACME}})
	check(t, err)
	defer l.Close()
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			conn.(*tls.Conn).Handshake()
			conn.Close()
		}
	}()
	d := dialer{env: authn.Env{Now: time.Now, Rand: rand.Reader}, allowed: func(netip.Addr) bool { return true }}
	_, d.https, err = net.SplitHostPort(l.Addr().String())
	check(t, err)
	d.resolver = &net.Resolver{}
	conn, err := d.secure(t.Context(), "127.0.0.1", "a.example", protocolACME)
	check(t, err)
	leaf, protocol := authn.ServerCertificate(conn)
	conn.Close()
	sum := sha256.Sum256([]byte("token." + k.thumbprint()))
	digest := append([]byte{4, 32}, sum[:]...)
	if err := checkChallengeCert(leaf, "a.example", digest); err != nil || protocol != protocolACME {
		t.Errorf("the certificate of the Go project's client: %v, %q", err, protocol)
	}
	if checkChallengeCert(leaf, "b.example", digest) == nil || checkChallengeCert(leaf, "127.0.0.1", digest) == nil || checkChallengeCert(leaf, "a.example", digest[:33]) == nil {
		t.Error("a certificate for something else is a proof")
	}
	if got := reverse(netip.MustParseAddr("2001:db8::1")); got != "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa" {
		t.Error(got)
	}
}
