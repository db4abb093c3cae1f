package idtoken

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v (%s)", err, fault.From(err).Hint)
	}
}

func newKey(t testing.TB) jose.SigningKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	return jose.SigningKey{Algorithm: jose.ES256, Key: key}
}

// published returns the key set with the public parts of keys.
func published(t testing.TB, keys ...jose.SigningKey) string {
	var set jose.JSONWebKeySet
	for _, k := range keys {
		set.Keys = append(set.Keys, (&jose.JSONWebKey{Key: k.Key}).Public())
	}
	text, err := json.Marshal(set)
	check(t, err)
	return string(text)
}

func sign(t testing.TB, key jose.SigningKey, payload []byte) string {
	signer, err := jose.NewSigner(key, nil)
	check(t, err)
	signed, err := signer.Sign(payload)
	check(t, err)
	token, err := signed.CompactSerialize()
	check(t, err)
	return token
}

// mock is an issuer on loopback, and a verifier whose clock a test can move.
type mock struct {
	*Issuer
	t        *testing.T
	verifier *Verifier
	now      time.Time
	key      jose.SigningKey

	mu        sync.Mutex
	documents map[string]string // by path; other paths fail
	fetches   int
}

const discovery = "/.well-known/openid-configuration"

func newMock(t *testing.T) *mock {
	m := &mock{t: t, now: time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC), key: newKey(t), documents: map[string]string{}}
	server := httptest.NewUnstartedServer(m)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	m.Issuer = &Issuer{
		URL: server.URL, Audience: "holdfast", CA: string(certs.EncodeCertificates(server.Certificate())),
		Claims: map[string]string{"kubernetes.io/namespace": "prod", "sub": "system:serviceaccount:*"},
	}
	m.verifier = NewVerifier(authn.Env{Now: func() time.Time { return m.now }})
	m.serve(discovery, fmt.Sprintf(`{"issuer":%q,"jwks_uri":%q}`, m.URL, m.URL+"/keys"))
	m.serve("/keys", published(t, m.key))
	return m
}

func (m *mock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.URL.Path == discovery {
		m.fetches++
	}
	if text := m.documents[r.URL.Path]; text != "" {
		io.WriteString(w, text)
	} else {
		http.Error(w, "internal details", http.StatusForbidden)
	}
}

func (m *mock) serve(path, text string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.documents[path] = text
}

func (m *mock) wantFetches(want int) {
	m.t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fetches != want {
		m.t.Errorf("%d fetches, want %d", m.fetches, want)
	}
}

// payload returns claims that the issuer accepts, but for the changed claims. Nil removes a claim.
func (m *mock) payload(changed Claims) []byte {
	claims := Claims{
		"iss": m.URL, "aud": []string{"other", "holdfast"}, "sub": "system:serviceaccount:prod:web", "exp": m.now.Add(time.Hour).Unix(),
		"kubernetes.io": Claims{"namespace": "prod"},
	}
	maps.Copy(claims, changed)
	maps.DeleteFunc(claims, func(_ string, v any) bool { return v == nil })
	text, err := json.Marshal(claims)
	check(m.t, err)
	return text
}

func (m *mock) token(changed Claims) string { return sign(m.t, m.key, m.payload(changed)) }

func (m *mock) want(what, token string, want error) {
	m.t.Helper()
	claims, err := m.verifier.Verify(m.t.Context(), m.Issuer, token)
	if !errors.Is(err, want) || (claims == nil) != (want != nil) {
		m.t.Errorf("%s: %v, want %v", what, err, want)
	}
	if err != nil && token != "" && strings.Contains(err.Error()+fault.From(err).Hint, token) {
		m.t.Errorf("%s: the error contains the token", what)
	}
}

func TestVerify(t *testing.T) {
	t.Parallel()
	m := newMock(t)
	text := base64.RawURLEncoding.EncodeToString
	parts := strings.Split(m.token(Claims{"aud": "other"}), ".")
	stranger := newKey(t)
	embedding, err := jose.NewSigner(stranger, &jose.SignerOptions{EmbedJWK: true})
	check(t, err)
	signed, err := embedding.Sign(m.payload(nil))
	check(t, err)
	embedded, err := signed.CompactSerialize()
	check(t, err)
	for what, token := range map[string]string{
		"empty":                   "",
		"too large":               m.token(Claims{"padding": strings.Repeat("x", maxToken)}),
		"another audience":        m.token(Claims{"aud": "other"}),
		"no audience":             m.token(Claims{"aud": nil}),
		"another issuer":          m.token(Claims{"iss": m.URL + "/"}),
		"no issuer":               m.token(Claims{"iss": nil}),
		"another namespace":       m.token(Claims{"kubernetes.io": Claims{"namespace": "production"}}),
		"no namespace":            m.token(Claims{"kubernetes.io": nil}),
		"an object as namespace":  m.token(Claims{"kubernetes.io": Claims{"namespace": Claims{"prod": "prod"}}}),
		"one condition of two":    m.token(Claims{"sub": "ann"}),
		"expired":                 m.token(Claims{"exp": m.now.Unix() - 1}),
		"no expiry":               m.token(Claims{"exp": nil}),
		"not valid yet":           m.token(Claims{"nbf": m.now.Add(10 * time.Minute).Unix()}),
		"alg none":                text([]byte(`{"alg":"none"}`)) + "." + text(m.payload(nil)) + ".",
		"HS256 with the key set":  sign(t, jose.SigningKey{Algorithm: jose.HS256, Key: []byte(published(t, m.key))}, m.payload(nil)),
		"an unknown key":          sign(t, stranger, m.payload(nil)),
		"a key inside the token":  embedded,
		"a changed payload":       parts[0] + "." + text(m.payload(nil)) + "." + parts[2],
		"claims that are no JSON": sign(t, m.key, []byte("x")),
	} {
		m.want(what, token, ErrToken)
	}
	m.want("one of several values", m.token(Claims{"kubernetes.io": Claims{"namespace": []string{"test", "prod"}}}), nil)
	claims, err := m.verifier.Verify(t.Context(), m.Issuer, m.token(Claims{"aud": "holdfast", "run": int64(1<<53 + 1), "a/b": true}))
	check(t, err)
	for name, want := range map[string]string{"kubernetes.io/namespace": "prod", "run": "9007199254740993", "a/b": "true", "kubernetes.io": "", "sub/x": ""} {
		if got, ok := claims.Text(name); got != want || ok != (want != "") {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
	m.wantFetches(1)
}

func TestGivenKeys(t *testing.T) {
	t.Parallel()
	m := newMock(t)
	large, err := rsa.GenerateKey(rand.Reader, 2048)
	check(t, err)
	keys := []jose.SigningKey{newKey(t), {Algorithm: jose.RS256, Key: large}, {Algorithm: jose.EdDSA, Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}}
	m.CA, m.Keys = "", strings.Replace(published(t, keys...), "[", `[{"kty":"unknown"},`, 1)
	check(t, errors.Join(m.Check(), m.verifier.CheckReachable(t.Context(), m.Issuer)))
	m.want("a key that only the server has", m.token(nil), ErrToken)
	for _, key := range keys {
		m.want(string(key.Algorithm), sign(t, key, m.payload(nil)), nil)
	}
	m.wantFetches(0)
}

func TestKeyRotation(t *testing.T) {
	t.Parallel()
	m := newMock(t)
	previous := m.token(nil)
	m.want("the first key", previous, nil)
	first := m.key
	m.key = newKey(t)
	m.serve("/keys", published(t, first, m.key))
	m.want("the next key, during the pause", m.token(nil), ErrToken)
	m.wantFetches(1)
	m.now = m.now.Add(minFetchInterval + time.Second)
	m.want("the next key", m.token(nil), nil)
	m.want("the first key beside it", previous, nil)
	m.wantFetches(2)
	m.serve("/keys", published(t, m.key))
	m.now = m.now.Add(keysTTL + time.Second)
	m.want("a withdrawn key", previous, ErrToken)
	m.wantFetches(3)
}

func TestIssuerOutage(t *testing.T) {
	t.Parallel()
	m := newMock(t)
	m.want("before", m.token(nil), nil)
	m.serve("/keys", "")
	m.now = m.now.Add(keysMaxStale)
	m.want("while the keys count", m.token(nil), nil)
	m.now = m.now.Add(time.Second)
	m.want("after that", m.token(nil), ErrKeys)
	m.serve("/keys", published(t, m.key))
	m.now = m.now.Add(minFetchInterval)
	m.want("when it is back", m.token(nil), nil)
}

func TestUnusableIssuer(t *testing.T) {
	t.Parallel()
	for what, change := range map[string]func(*mock){
		"an untrusted server": func(m *mock) { m.CA = "" },
		"no discovery":        func(m *mock) { m.serve(discovery, "") },
		"another issuer":      func(m *mock) { m.serve(discovery, fmt.Sprintf(`{"issuer":"%s/x","jwks_uri":"%[1]s/keys"}`, m.URL)) },
		"keys without TLS": func(m *mock) {
			plain := httptest.NewServer(m)
			m.t.Cleanup(plain.Close)
			m.serve(discovery, fmt.Sprintf(`{"issuer":%q,"jwks_uri":"%s/keys"}`, m.URL, plain.URL))
		},
		"no keys":         func(m *mock) { m.serve("/keys", "") },
		"a large key set": func(m *mock) { m.serve("/keys", published(m.t, m.key)+strings.Repeat(" ", maxDocument)) },
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			m := newMock(t)
			check(t, m.verifier.CheckReachable(t.Context(), m.Issuer))
			change(m)
			err := m.verifier.CheckReachable(t.Context(), m.Issuer)
			if !errors.Is(err, ErrIssuer) || strings.Contains(fault.From(err).Hint, "internal details") {
				t.Errorf("%v", err)
			}
			m.want("a token", m.token(nil), ErrKeys)
		})
	}
}

func TestCheck(t *testing.T) {
	t.Parallel()
	private, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: newKey(t).Key}}})
	check(t, err)
	good := Issuer{URL: "https://issuer.example", Audience: "holdfast", Claims: map[string]string{"sub": "ci:*"}}
	for what, change := range map[string]func(*Issuer){
		"no URL":            func(i *Issuer) { i.URL = "" },
		"no TLS":            func(i *Issuer) { i.URL = "http://issuer.example" },
		"a user in the URL": func(i *Issuer) { i.URL = "https://ann@issuer.example" },
		"no audience":       func(i *Issuer) { i.Audience = "" },
		"no condition":      func(i *Issuer) { i.Claims = nil },
		"only stars":        func(i *Issuer) { i.Claims = map[string]string{"sub": "**"} },
		"a malformed CA":    func(i *Issuer) { i.CA = "x" },
		"keys and a CA":     func(i *Issuer) { i.Keys, i.CA = published(t, newKey(t)), "x" },
		"an empty key set":  func(i *Issuer) { i.Keys = `{"keys":[]}` },
		"a private key":     func(i *Issuer) { i.Keys = string(private) },
		"a shared key":      func(i *Issuer) { i.Keys = `{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}` },
	} {
		i := good
		change(&i)
		if err := i.Check(); !errors.Is(err, ErrIssuer) {
			t.Errorf("%s: %v", what, err)
		}
	}
	check(t, good.Check())
}

func TestExpand(t *testing.T) {
	t.Parallel()
	expand := func(template, value string) (string, error) {
		return Expand(template, "./", func(name string) (string, bool) { return value, name == "a/b" })
	}
	for _, template := range []string{"{", "}", "{}", "{a/b", "{{a/b}}", "{a/b}}"} {
		if _, err := expand(template, "x"); !errors.Is(err, ErrIssuer) {
			t.Errorf("the template %q: %v", template, err)
		}
	}
	for _, value := range []string{"", "*", "a b", "a\n", "a:b", "ä", "\xff", "{a/b}", "..", "a/../b", ".", "a/./b"} {
		if _, err := expand("{a/b}", value); !errors.Is(err, ErrToken) {
			t.Errorf("the value %q: %v", value, err)
		}
	}
	if _, err := expand("{other}", "x"); !errors.Is(err, ErrToken) {
		t.Errorf("a missing claim: %v", err)
	}
	if got, err := expand("*.{a/b}:{a/b}", "A-1.b/c"); err != nil || got != "*.A-1.b/c:A-1.b/c" {
		t.Errorf("%q, %v", got, err)
	}
}
