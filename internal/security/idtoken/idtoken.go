// Package idtoken verifies OpenID Connect (OIDC) tokens, such as those of Kubernetes service accounts
// and CI systems.
//
// Job: describe a trusted issuer, keep its signing keys, check signature, dates, audience and claims,
// and put claims into names. Not its job: what a verified workload may do (authority).
//
// Invariants: only an issuer that an admin has configured is contacted, over HTTPS and at a bounded
// rate. A token is never logged or quoted. An issuer without a condition on claims is refused, because
// public issuers sign tokens for all their customers.
package idtoken

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

// The errors of issuers and tokens.
var (
	ErrIssuer = fault.New(fault.Invalid, "the OIDC issuer cannot be used")
	ErrToken  = fault.New(fault.Denied, "the OIDC token is not accepted")
	ErrKeys   = fault.New(fault.Unavailable, "the signing keys of the OIDC issuer cannot be fetched")
)

const (
	maxToken    = 16 << 10
	maxDocument = 256 << 10 // bytes of a key set, a CA bundle or a discovery document
	maxKeys     = 100
)

// Issuer says which tokens are accepted.
type Issuer struct {
	URL      string `json:"issuer"`   // the claim iss
	Audience string `json:"audience"` // must be in the claim aud
	// Claims are patterns, in which * stands for any text, by the names that Claims.Text takes. All must match.
	Claims map[string]string `json:"claims"`
	CA     string            `json:"ca,omitempty"`   // PEM: verifies the issuer's server; empty: the system's roots
	Keys   string            `json:"jwks,omitempty"` // a JSON Web Key Set; empty: the keys are fetched from the issuer
}

// Check returns an error if the issuer is incomplete, or would accept every workload.
func (i *Issuer) Check() error {
	u, err := url.Parse(i.URL)
	switch {
	case i.URL == "" || i.Keys == "" && (err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != ""):
		return ErrIssuer.WithHint("the issuer is an https URL, exactly as in the claim iss of its tokens")
	case i.Audience == "":
		return ErrIssuer.WithHint("name the audience for which workloads request their tokens (--audience)")
	case !slices.ContainsFunc(slices.Collect(maps.Values(i.Claims)), func(p string) bool { return strings.Trim(p, "*") != "" }):
		return ErrIssuer.WithHint("every workload of the issuer would be accepted: add a condition, such as --claim sub=system:serviceaccount:NAMESPACE:*")
	case len(i.CA) > maxDocument || len(i.Keys) > maxDocument:
		return ErrIssuer.WithHint("the CA bundle and the key set may have %d KiB each", maxDocument>>10)
	case i.CA != "" && i.Keys != "":
		return ErrIssuer.WithHint("with a key set the issuer is never contacted: omit its CA bundle")
	case i.Keys != "":
		if _, err := parseKeys([]byte(i.Keys)); err != nil {
			return ErrIssuer.WithHint("%v", err)
		}
	case i.CA != "":
		if _, err := certs.ParseCertificates([]byte(i.CA)); err != nil {
			return ErrIssuer.WithHint("its CA bundle: %v", err)
		}
	}
	return nil
}

// algorithms are the asymmetric signature algorithms. A shared secret would be no proof of the issuer.
func algorithms() []jose.SignatureAlgorithm {
	return []jose.SignatureAlgorithm{jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA}
}

// Peek returns the issuer and the subject that a token claims. It verifies nothing.
func Peek(token string) (issuer, subject string, err error) {
	if len(token) > maxToken {
		return "", "", ErrToken.WithHint("it has more than %d KiB", maxToken>>10)
	}
	var claims struct {
		Issuer  string `json:"iss"`
		Subject string `json:"sub"`
	}
	parsed, err := jwt.ParseSigned(token, algorithms())
	if err != nil || parsed.UnsafeClaimsWithoutVerification(&claims) != nil {
		return "", "", ErrToken.WithHint("it is not a JSON Web Token that is signed with a private key")
	}
	return claims.Issuer, claims.Subject, nil
}

// Verifier verifies tokens, and remembers the keys of issuers. It is safe for concurrent use.
type Verifier struct {
	env authn.Env

	mu      sync.Mutex
	issuers map[[2]string]*remoteKeys // by URL and CA
}

// NewVerifier returns a Verifier. It needs the clock of env.
func NewVerifier(env authn.Env) *Verifier {
	return &Verifier{env: env, issuers: map[[2]string]*remoteKeys{}}
}

// Verify returns the claims of a token if the issuer has signed it, and all conditions hold.
func (v *Verifier) Verify(ctx context.Context, i *Issuer, token string) (Claims, error) {
	if _, _, err := Peek(token); err != nil {
		return nil, err
	}
	keys := &keySet{verifier: v, issuer: i}
	config := &oidc.Config{SkipClientIDCheck: true, Now: v.env.Now} // the audience has its own error below
	for _, a := range algorithms() {
		config.SupportedSigningAlgs = append(config.SupportedSigningAlgs, string(a))
	}
	verified, err := oidc.NewVerifier(i.URL, keys, config).Verify(ctx, token)
	switch {
	case keys.failure != nil:
		return nil, keys.failure
	case errors.As(err, new(*oidc.TokenExpiredError)):
		return nil, ErrToken.WithHint("it has expired, or has no expiry date: request a new token")
	case err != nil:
		return nil, ErrToken.WithHint("it is of another issuer, is not valid yet, or is malformed")
	case !slices.Contains(verified.Audience, i.Audience):
		return nil, ErrToken.WithHint("request a token for the audience %q", i.Audience)
	}
	var payload json.RawMessage
	var claims Claims
	if err = verified.Claims(&payload); err == nil {
		dec := json.NewDecoder(strings.NewReader(string(payload)))
		dec.UseNumber()
		err = dec.Decode(&claims)
	}
	if err != nil {
		return nil, ErrToken.WithHint("its claims are malformed")
	}
	for _, name := range slices.Sorted(maps.Keys(i.Claims)) {
		if !claims.match(name, i.Claims[name]) {
			return nil, ErrToken.WithHint("its claim %q does not meet the condition of the grant", name)
		}
	}
	return claims, nil
}
