package authority

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/policy"
)

// tokenIssuer signs the tokens of service accounts. Grants have its key, so it needs no server.
type tokenIssuer struct {
	h   *house
	key ed25519.PrivateKey
}

func newTokenIssuer(h *house) tokenIssuer {
	h.o.Tokens = idtoken.NewVerifier(authn.Env{Now: func() time.Time { return h.now }})
	_, key, err := ed25519.GenerateKey(nil)
	h.check(err)
	return tokenIssuer{h, key}
}

func (i tokenIssuer) trust() *idtoken.Issuer {
	return &idtoken.Issuer{
		URL: "https://issuer.example", Audience: "holdfast", Claims: map[string]string{"kubernetes.io/namespace": "prod"},
		Keys: fmt.Sprintf(`{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`, base64.RawURLEncoding.EncodeToString(i.key[ed25519.SeedSize:])),
	}
}

// token returns a token that trust accepts, but for the changed claims.
func (i tokenIssuer) token(changed map[string]any) string {
	claims := map[string]any{
		"iss": "https://issuer.example", "aud": []string{"holdfast"}, "sub": "system:serviceaccount:prod:web", "exp": i.h.now.Add(time.Hour).Unix(),
		"kubernetes.io": map[string]any{"namespace": "prod"}, "app": "web",
	}
	maps.Copy(claims, changed)
	payload, err := json.Marshal(claims)
	i.h.check(err)
	text := base64.RawURLEncoding.EncodeToString
	signed := text([]byte(`{"alg":"EdDSA"}`)) + "." + text(payload)
	return signed + "." + text(ed25519.Sign(i.key, []byte(signed)))
}

func (h *house) asWorkload(token string) func(SignRequest) (*Signed, error) {
	return func(r SignRequest) (*Signed, error) { return h.Signing.RequestAsWorkload(h.t.Context(), token, r) }
}

func TestOIDCGrantRefused(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	issuer := newTokenIssuer(h)
	everybody := issuer.trust()
	everybody.Claims = map[string]string{"sub": "*"}
	for what, r := range map[string]GrantRequest{
		"no condition":         {OIDC: everybody},
		"cfssl too":            {OIDC: issuer.trust(), CFSSL: true},
		"an open placeholder":  {OIDC: issuer.trust(), Limits: certs.Limits{Hosts: []string{"spiffe://{app/x"}}},
		"an empty placeholder": {OIDC: issuer.trust(), Limits: certs.Limits{Names: []string{"{}"}}},
		"no host pattern":      {OIDC: issuer.trust(), Limits: certs.Limits{Hosts: []string{"{app}.*.example"}}},
	} {
		r.Authority, r.To, r.Life = "web", "pods", time.Hour
		_, _, err := h.Grants.Grant(t.Context(), h.admin, r)
		h.kind(what, err, fault.Invalid)
	}
	h.wantCredentials(pkitypes.CredentialQuery{})
}

func TestWorkloadRequests(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.create("web")
	h.create("other")
	stranger, issuer := newTokenIssuer(h), newTokenIssuer(h)
	g, secret := h.grantTo(GrantRequest{Authority: "web", To: "pods", OIDC: issuer.trust(), Limits: certs.Limits{Hosts: []string{"{app}.{kubernetes.io/namespace}.svc"}}})
	type claims = map[string]any
	const own = "web.prod.svc"
	for what, c := range map[string]struct {
		token, host string
		want        error
	}{
		"no token":           {"", own, idtoken.ErrToken},
		"another issuer":     {issuer.token(claims{"iss": "https://other.example"}), own, errNoOIDCGrant},
		"another key":        {stranger.token(nil), own, idtoken.ErrToken},
		"another audience":   {issuer.token(claims{"aud": "vault"}), own, idtoken.ErrToken},
		"another namespace":  {issuer.token(claims{"kubernetes.io": claims{"namespace": "test"}}), "web.test.svc", idtoken.ErrToken},
		"expired":            {issuer.token(claims{"exp": h.now.Unix() - 1}), own, idtoken.ErrToken},
		"not valid yet":      {issuer.token(claims{"nbf": h.now.Add(time.Hour).Unix()}), own, idtoken.ErrToken},
		"another workload":   {issuer.token(nil), "db.prod.svc", certs.ErrLimits},
		"a missing claim":    {issuer.token(claims{"app": nil}), own, idtoken.ErrToken},
		"a star as claim":    {issuer.token(claims{"app": "*"}), own, idtoken.ErrToken},
		"two labels":         {issuer.token(claims{"app": "a.b"}), "a.b.prod.svc", idtoken.ErrToken},
		"a hyphen as label":  {issuer.token(claims{"app": "-"}), own, certs.ErrLimits},
		"too long for label": {issuer.token(claims{"app": strings.Repeat("a", 64)}), own, certs.ErrLimits},
	} {
		_, err := h.asWorkload(c.token)(SignRequest{Authority: "web", Profile: "server", CSR: h.request(c.host)})
		h.wantError(what, err, c.want)
	}
	request := SignRequest{Authority: "other", Profile: "server", CSR: h.request(own)}
	_, err := h.Signing.RequestAsWorkload(ctx, issuer.token(nil), request)
	h.wantError("another CA", err, errNoOIDCGrant)
	request.Authority = "web"
	_, err = h.Signing.Request(ctx, policy.Principal{}, g, request)
	h.wantError("the grant without a token", err, pkitypes.ErrNoGrant)
	if h.count() != 0 || secret.Text() != "" {
		t.Errorf("%d certificates, or a request token", h.count())
	}

	c := h.obtain(own, h.asWorkload(issuer.token(nil)))
	h.refuses("a renewal without a token", h.renewal(c, c.key), certs.ErrPolicy)
	if list := h.credentials(pkitypes.CredentialQuery{Kind: kindCertificate}); len(list) != 1 || list[0].Via != viaOIDC || list[0].Renewable {
		t.Errorf("%+v", list)
	}
	_, err = h.Grants.RevokeGrant(ctx, h.admin, g.ID)
	h.check(err)
	_, err = h.Signing.RequestAsWorkload(ctx, issuer.token(nil), request)
	h.wantError("a revoked grant", err, errNoOIDCGrant)
	_, err = h.Revoker.RevokeGranted(ctx, h.admin, g.ID, "", "")
	h.check(err)
	h.wantRevoked("web", c)
}

// TestWorkloadWithSeveralGrants: any grant that accepts the token can allow the request, until it expires.
func TestWorkloadWithSeveralGrants(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	issuer := newTokenIssuer(h)
	hosts := []string{"a.example", "b.example", "c.example"}
	for _, host := range hosts {
		h.grantTo(GrantRequest{Authority: "web", To: "pods", OIDC: issuer.trust(), Limits: certs.Limits{Hosts: []string{host}}})
	}
	for _, host := range hosts {
		h.obtain(host, h.asWorkload(issuer.token(nil)))
	}
	h.now = h.now.Add(time.Hour)
	_, err := h.asWorkload(issuer.token(nil))(SignRequest{Authority: "web", Profile: "server", CSR: h.request(hosts[0])})
	h.wantError("an expired grant", err, errNoOIDCGrant)
	h.grantTo(GrantRequest{Authority: "web", To: "pods", OIDC: issuer.trust()})
	if list, over, err := h.Grants.oidcGrants(t.Context(), "web"); err != nil || len(list) != 1 || len(over) != 0 {
		t.Errorf("%d grants and %d obsolete index rows: %v", len(list), len(over), err)
	}
}

func TestClaimsInHostPatterns(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ pattern, value, want string }{
		{"uri:spiffe://{a/b}.example.org/web", "victim.org/x", ""},
		{"uri:spiffe://{a/b}.example.org/web", "a.b", ""},
		{"uri:spiffe://example.org/{a/b}/**", "..", ""},
		{"uri:spiffe://example.org/{a/b}/**", ".", ""},
		{"uri:spiffe://example.org/{a/b}", "x/**", ""},
		{"email:{a/b}@example.org", "*", ""},
		{"uri:spiffe://{a/b}.example.org/{a/b}", "web", "uri:spiffe://web.example.org/web"},
		{"uri:spiffe://example.org/repo/{a/b}", "org/my_app.js", "uri:spiffe://example.org/repo/org/my_app.js"},
	} {
		l, err := expand(certs.Limits{Hosts: []string{c.pattern}}, func(name string) (string, bool) { return c.value, name == "a/b" })
		if (err != nil) != (c.want == "") || err == nil && l.Hosts[0] != c.want {
			t.Errorf("%q in %s: %q, %v", c.value, c.pattern, l.Hosts, err)
		}
	}
}
