// Package idtoken verifies OpenID Connect (OIDC) tokens, such as those issued to Kubernetes service
// accounts and CI jobs.
//
// The package describes trusted issuers, caches their signing keys, checks a token's signature,
// validity period, audience and claims, and substitutes claims into names. Package authority
// decides what a verified workload may do.
//
// A Trust describes the signers that a Consul auth method accepts. It shares the key cache with
// Issuer, but follows Consul's rules for claims.
//
// Only servers configured by an admin are contacted, and at a limited rate. They are contacted over
// HTTPS, unless a Trust has an http URL. Tokens are never logged or quoted. An issuer without a
// claim condition is rejected, because public issuers sign tokens for all their customers.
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

// Errors about issuers and tokens.
var (
	ErrIssuer = fault.New(fault.Invalid, "the OIDC issuer cannot be used")
	ErrToken  = fault.New(fault.Denied, "the OIDC token is not accepted")
	ErrKeys   = fault.New(fault.Unavailable, "the signing keys of the OIDC issuer cannot be fetched")
)

const (
	maxToken    = 16 << 10
	maxDocument = 256 << 10 // maximum size of a key set, CA bundle or discovery document
	maxKeys     = 100
)

// Issuer describes a trusted OIDC issuer and which of its tokens are accepted.
type Issuer struct {
	URL      string `json:"issuer"`   // the iss claim
	Audience string `json:"audience"` // must appear in the aud claim
	// Claims maps claim names, in the syntax of Claims.Text, to patterns in which * matches any
	// text. All patterns must match.
	Claims map[string]string `json:"claims"`
	CA     string            `json:"ca,omitempty"`   // PEM bundle that verifies the issuer's server; empty means the system roots
	Keys   string            `json:"jwks,omitempty"` // JSON Web Key Set; if empty, the keys are fetched from the issuer
}

// Check returns an error if the issuer is incomplete, or would accept every workload.
func (i *Issuer) Check() error {
	u, err := url.Parse(i.URL)
	switch {
	case i.URL == "" || i.Keys == "" && (err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != ""):
		return ErrIssuer.WithHint("specify the issuer as an https URL, exactly as it appears in the iss claim of its tokens")
	case i.Audience == "":
		return ErrIssuer.WithHint("specify the audience for which workloads request their tokens (--audience)")
	case !slices.ContainsFunc(slices.Collect(maps.Values(i.Claims)), func(p string) bool { return strings.Trim(p, "*") != "" }):
		return ErrIssuer.WithHint("every workload of the issuer would be accepted: add a condition, such as --claim sub=system:serviceaccount:NAMESPACE:*")
	case len(i.CA) > maxDocument || len(i.Keys) > maxDocument:
		return ErrIssuer.WithHint("the CA bundle and the key set must not exceed %d KiB each", maxDocument>>10)
	case i.CA != "" && i.Keys != "":
		return ErrIssuer.WithHint("omit the CA bundle: the issuer is never contacted when a key set is given")
	case i.Keys != "":
		if _, err := parseKeys([]byte(i.Keys)); err != nil {
			return ErrIssuer.WithHint("%v", err)
		}
	case i.CA != "":
		if _, err := certs.ParseCertificates([]byte(i.CA)); err != nil {
			return ErrIssuer.WithHint("invalid CA bundle: %v", err)
		}
	}
	return nil
}

// algorithms returns the accepted signature algorithms. All are asymmetric, because a shared secret
// would not prove that the issuer signed the token.
func algorithms() []jose.SignatureAlgorithm {
	return []jose.SignatureAlgorithm{jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA}
}

// Peek returns a token's issuer and subject without verifying the token.
func Peek(token string) (issuer, subject string, err error) {
	if len(token) > maxToken {
		return "", "", ErrToken.WithHint("the token is larger than %d KiB", maxToken>>10)
	}
	var claims struct {
		Issuer  string `json:"iss"`
		Subject string `json:"sub"`
	}
	parsed, err := jwt.ParseSigned(token, algorithms())
	if err != nil || parsed.UnsafeClaimsWithoutVerification(&claims) != nil {
		return "", "", ErrToken.WithHint("the token is not a JSON Web Token signed with a private key")
	}
	return claims.Issuer, claims.Subject, nil
}

// Verifier verifies tokens and caches the keys of their issuers. It is safe for concurrent use.
type Verifier struct {
	env authn.Env

	mu      sync.Mutex
	issuers map[keySource]*remoteKeys
}

// NewVerifier returns a Verifier. env must provide a clock.
func NewVerifier(env authn.Env) *Verifier {
	return &Verifier{env: env, issuers: map[keySource]*remoteKeys{}}
}

// Verify returns a token's claims if the issuer signed the token and all conditions are met.
func (v *Verifier) Verify(ctx context.Context, i *Issuer, token string) (Claims, error) {
	if _, _, err := Peek(token); err != nil {
		return nil, err
	}
	keys := &keySet{verifier: v, issuer: i}
	config := &oidc.Config{SkipClientIDCheck: true, Now: v.env.Now} // the audience is checked below, with a more specific error
	for _, a := range algorithms() {
		config.SupportedSigningAlgs = append(config.SupportedSigningAlgs, string(a))
	}
	verified, err := oidc.NewVerifier(i.URL, keys, config).Verify(ctx, token)
	switch {
	case keys.failure != nil:
		return nil, keys.failure
	case errors.As(err, new(*oidc.TokenExpiredError)):
		return nil, ErrToken.WithHint("the token has expired or has no expiry date: request a new token")
	case err != nil:
		return nil, ErrToken.WithHint("the token is from another issuer, is not valid yet, or is malformed")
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
		return nil, ErrToken.WithHint("the token's claims are malformed")
	}
	for _, name := range slices.Sorted(maps.Keys(i.Claims)) {
		if !claims.match(name, i.Claims[name]) {
			return nil, ErrToken.WithHint("the claim %q does not meet the condition of the grant", name)
		}
	}
	return claims, nil
}
