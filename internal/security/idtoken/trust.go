package idtoken

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// TrustConfig is the part of a Consul JWT auth method that determines which tokens are valid. The
// fields have Consul's names and meanings. A leeway of zero selects the default, and a negative
// leeway is none.
type TrustConfig struct {
	JWTValidationPubKeys                  []string
	JWKSURL, JWKSCACert                   string
	OIDCDiscoveryURL, OIDCDiscoveryCACert string

	BoundIssuer      string
	BoundAudiences   []string
	JWTSupportedAlgs []string

	ExpirationLeeway time.Duration // the lifetime of a token without the claim exp
	NotBeforeLeeway  time.Duration // the lifetime of a token without the claims nbf and iat
	ClockSkewLeeway  time.Duration
}

// Trust is a validated TrustConfig. It is immutable.
type Trust struct {
	config     TrustConfig
	algorithms []jose.SignatureAlgorithm
	static     *oidc.StaticKeySet // nil if the keys are fetched from source
	source     keySource
}

// NewTrust validates c. It does not contact any server.
func NewTrust(c TrustConfig) (*Trust, error) {
	t := &Trust{config: c}
	for _, name := range c.JWTSupportedAlgs {
		if !slices.Contains(algorithms(), jose.SignatureAlgorithm(name)) {
			return nil, fmt.Errorf("'JWTSupportedAlgs' contains %.32q, which is not one of %v", name, algorithms())
		}
		t.algorithms = append(t.algorithms, jose.SignatureAlgorithm(name))
	}
	if t.algorithms == nil {
		t.algorithms = []jose.SignatureAlgorithm{jose.RS256}
	}
	var err error
	switch static, direct, discovery := len(c.JWTValidationPubKeys) > 0, c.JWKSURL != "", c.OIDCDiscoveryURL != ""; {
	case c.JWKSCACert != "" && !direct, c.OIDCDiscoveryCACert != "" && !discovery:
		err = errors.New("'JWKSCACert' requires 'JWKSURL', and 'OIDCDiscoveryCACert' requires 'OIDCDiscoveryURL'")
	case static && !direct && !discovery:
		t.static, err = parsePublicKeys(c.JWTValidationPubKeys)
	case !static && direct != discovery:
		t.source, err = parseSource(c.JWKSURL+c.OIDCDiscoveryURL, c.JWKSCACert+c.OIDCDiscoveryCACert, direct)
	default:
		err = errors.New("exactly one of 'JWTValidationPubKeys', 'JWKSURL' and 'OIDCDiscoveryURL' must be set")
	}
	if err != nil {
		return nil, err
	}
	return t, nil
}

func parseSource(address, ca string, direct bool) (keySource, error) {
	u, err := url.Parse(address)
	switch {
	case err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" || u.User != nil:
		return keySource{}, errors.New("the URL of the keys must be an https or http URL without a user name")
	case ca != "" && u.Scheme == "http":
		return keySource{}, errors.New("a CA certificate has no effect with an http URL; use an https URL")
	case len(ca) > maxDocument:
		return keySource{}, fmt.Errorf("the CA certificates must not exceed %d KiB", maxDocument>>10)
	case ca != "":
		if _, err := certs.ParseCertificates([]byte(ca)); err != nil {
			return keySource{}, fmt.Errorf("invalid CA certificate: %w", err)
		}
	}
	return keySource{url: address, ca: ca, direct: direct, plaintext: u.Scheme == "http"}, nil
}

func parsePublicKeys(texts []string) (*oidc.StaticKeySet, error) {
	if len(texts) > maxKeys {
		return nil, fmt.Errorf("'JWTValidationPubKeys' is limited to %d keys", maxKeys)
	}
	keys := new(oidc.StaticKeySet)
	for i, text := range texts {
		key, err := parsePublicKey(text)
		if err != nil {
			return nil, fmt.Errorf("error parsing public key %d of 'JWTValidationPubKeys': %w", i+1, err)
		}
		keys.PublicKeys = append(keys.PublicKeys, key)
	}
	return keys, nil
}

// parsePublicKey parses a PEM public key, or the public key of a PEM certificate.
func parsePublicKey(text string) (key any, err error) {
	block, err := pemfile.FindOne([]byte(text), pemfile.PublicKey|pemfile.Certificate, pemfile.Parameters)
	if err == nil {
		key, err = block.PublicKey()
	}
	if err == nil && pemfile.KeyType(key) == "" {
		return nil, errors.New("the key is not an RSA, ECDSA or Ed25519 key")
	}
	return key, err
}

// Plaintext reports whether the keys of t are fetched without TLS.
func (t *Trust) Plaintext() bool { return t.source.plaintext }

func (t *Trust) discovers() bool { return t.config.OIDCDiscoveryURL != "" }

// CheckDiscovery returns an error if t uses OIDC discovery and its keys cannot be fetched. A JWKS
// URL is not checked, because its server may depend on the auth method to start, as Nomad does.
func (v *Verifier) CheckDiscovery(ctx context.Context, t *Trust) (err error) {
	if t.discovers() {
		_, err = v.fetch(ctx, t.source)
	}
	return err
}

// VerifyTrusted returns the claims of a token that t accepts. It returns ErrToken for any other
// token, or ErrKeys if the keys are unavailable. Signature checks take turns as the work of ctx,
// because any client can request them.
func (v *Verifier) VerifyTrusted(ctx context.Context, t *Trust, token string) (Claims, error) {
	if _, _, err := Peek(token); err != nil {
		return nil, err
	}
	if _, err := jose.ParseSignedCompact(token, t.algorithms); err != nil {
		return nil, ErrToken.WithHint("the token's signature algorithm is not in the auth method's JWTSupportedAlgs")
	}
	payload, err := v.signedPayload(ctx, t, token)
	if err != nil {
		return nil, err
	}
	var claims Claims
	dec := json.NewDecoder(bytes.NewReader(payload))
	dec.UseNumber()
	var registered jwt.Claims
	// go-jose's decoder, unlike encoding/json, treats claim names as case-sensitive.
	parsed, err := jwt.ParseSigned(token, t.algorithms)
	if err != nil || parsed.UnsafeClaimsWithoutVerification(&registered) != nil || dec.Decode(&claims) != nil {
		return nil, ErrToken.WithHint("the token's claims are malformed")
	}
	if err := cmp.Or(t.checkTime(&registered, v.env.Now()), t.checkParties(&registered)); err != nil {
		return nil, err
	}
	return claims, nil
}

// signedPayload returns the payload of a token that one of the keys of t has signed.
func (v *Verifier) signedPayload(ctx context.Context, t *Trust, token string) (payload []byte, err error) {
	var tried *oidc.StaticKeySet
	for _, renew := range []bool{false, true} { // the server may have a new key
		keys := t.static
		if keys == nil {
			if keys, err = v.remote(ctx, t.source, renew); err != nil {
				return nil, ErrKeys.WithHint("%v", err)
			}
		}
		if keys == tried {
			break
		}
		work := turns.From(ctx)
		if err := work.Take(ctx); err != nil {
			return nil, err
		}
		payload, err = keys.VerifySignature(ctx, token)
		work.Yield()
		if tried = keys; err == nil {
			return payload, nil
		}
	}
	return nil, ErrToken.WithHint("the token is not signed with any of the auth method's keys")
}

func (t *Trust) checkTime(c *jwt.Claims, now time.Time) error {
	leeway := func(configured, fallback time.Duration) time.Duration { return max(0, cmp.Or(configured, fallback)) }
	const assumedLifetime, clockSkew = 150 * time.Second, time.Minute
	start, end := c.NotBefore.Time(), c.Expiry.Time() // zero if the claim is missing
	if issued := c.IssuedAt.Time(); start.IsZero() || c.IssuedAt != nil && issued.After(start) {
		start = issued
	}
	switch {
	case end.IsZero() && (start.IsZero() || t.discovers()):
		return ErrToken.WithHint("the token has no expiry time")
	case end.IsZero():
		end = start.Add(leeway(t.config.ExpirationLeeway, assumedLifetime))
	case start.IsZero() && !t.discovers():
		start = end.Add(-leeway(t.config.NotBeforeLeeway, assumedLifetime))
	}
	switch skew := leeway(t.config.ClockSkewLeeway, clockSkew); {
	case now.Add(-skew).After(end):
		return ErrToken.WithHint("the token has expired")
	case now.Add(skew).Before(start):
		return ErrToken.WithHint("the token is not valid yet")
	}
	return nil
}

func (t *Trust) checkParties(c *jwt.Claims) error {
	bound := t.config.BoundAudiences
	switch {
	case t.config.BoundIssuer != "" && c.Issuer != t.config.BoundIssuer, t.discovers() && c.Issuer != t.source.url:
		return ErrToken.WithHint("the token is from another issuer")
	case len(bound) > 0 && !slices.ContainsFunc(bound, c.Audience.Contains):
		return ErrToken.WithHint("the token's audience is not in the auth method's BoundAudiences")
	case len(bound) == 0 && len(c.Audience) > 0 && !t.discovers():
		return ErrToken.WithHint("the token has an audience, but the auth method has no BoundAudiences")
	}
	return nil
}
