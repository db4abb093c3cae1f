package aclapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/store/access"
)

// jwtType is the only supported type of auth method.
const jwtType = "jwt"

func methodOf(m *access.AuthMethod) consultypes.AuthMethod {
	return consultypes.AuthMethod{
		Name: m.Name, Type: m.Type, DisplayName: m.DisplayName, Description: m.Description, MaxTokenTTL: consultypes.TTL(m.MaxTokenTTL),
		TokenLocality: m.TokenLocality, Indexes: consultypes.Indexes(m.Indexes), Config: json.RawMessage(cmp.Or(m.Config, "null")),
	}
}

func (c *call) listMethods() (any, error) {
	list := []consultypes.AuthMethod{}
	for _, m := range access.All[*access.AuthMethod](c.view) {
		entry := methodOf(m)
		entry.Config = nil
		list = append(list, entry)
	}
	return list, nil
}

// putMethod creates or replaces an auth method. As in Consul, both paths do both.
func (c *call) putMethod() (any, error) {
	var r struct {
		consultypes.AuthMethod
		tenancy
		NamespaceRules []json.RawMessage
	}
	if err := c.decode(&r); err != nil {
		return nil, err
	}
	m := &access.AuthMethod{
		Name: cmp.Or(c.name, r.Name), Type: r.Type, DisplayName: r.DisplayName, Description: r.Description,
		MaxTokenTTL: int64(r.MaxTokenTTL), TokenLocality: r.TokenLocality,
	}
	old := access.Get[*access.AuthMethod](c.view, m.Name)
	if old != nil {
		m.Type = cmp.Or(m.Type, old.Type)
	}
	switch {
	case r.Name != "" && r.Name != m.Name:
		return nil, badRequest("the auth method Name in the URL and in the payload do not match")
	case len(r.NamespaceRules) > 0:
		return nil, badRequest("NamespaceRules are an Enterprise feature")
	case old != nil && m.Type != old.Type:
		return nil, invalid("Invalid Auth Method: the Type field is immutable")
	case m.Type != jwtType:
		return nil, invalid("Invalid Auth Method: %v", unsupportedType(m.Type))
	case !slices.Contains([]string{"", "local", "global"}, m.TokenLocality):
		return nil, invalid("Invalid Auth Method: TokenLocality should be one of 'local' or 'global'")
	case m.MaxTokenTTL != 0:
		if err := checkTTL("MaxTokenTTL", time.Duration(m.MaxTokenTTL)); err != nil {
			return nil, err
		}
	}
	var config bytes.Buffer
	if err := json.Compact(&config, r.Config); err != nil {
		return nil, invalid("Invalid Auth Method: no Config is set")
	}
	m.Config = config.String()
	parsed, err := parseJWTMethod(m.Config)
	if err != nil {
		return nil, invalid("Invalid Auth Method: %v", err)
	}
	if err := c.verifier.CheckDiscovery(c.ctx, parsed.trust); err != nil {
		return nil, invalid("Invalid Auth Method: error checking OIDCDiscoveryURL: %v", err)
	}
	if m, err = store(c, m, old != nil); err != nil {
		return nil, err
	}
	if parsed.trust.Plaintext() {
		c.o.Log.Warn("an auth method fetches its keys without TLS, so an attacker on that network path can log in; use an https URL", "auth-method", m.Name)
	}
	return methodOf(m), nil
}

func unsupportedType(name string) error {
	return fmt.Errorf("the type %.32q is not supported; Holdfast supports only the type jwt, which also accepts Kubernetes service account tokens", name)
}

// jwtMethod is the parsed Config of an auth method. It is immutable.
type jwtMethod struct {
	trust         *idtoken.Trust
	values, lists map[string]string // from a claim to its name in selectors
}

// stringList is a list that may be written as a single string.
type stringList []string

// UnmarshalJSON implements json.Unmarshaler.
func (l *stringList) UnmarshalJSON(data []byte) error {
	var single string
	if json.Unmarshal(data, &single) != nil {
		return json.Unmarshal(data, (*[]string)(l))
	}
	if single != "" {
		*l = stringList{single}
	}
	return nil
}

func parseJWTMethod(config string) (*jwtMethod, error) {
	var c struct {
		JWTValidationPubKeys, BoundAudiences, JWTSupportedAlgs                  stringList
		JWKSURL, JWKSCACert, OIDCDiscoveryURL, OIDCDiscoveryCACert, BoundIssuer string
		ClaimMappings, ListClaimMappings                                        map[string]string
		ExpirationLeeway, NotBeforeLeeway, ClockSkewLeeway                      consultypes.TTL

		// Consul's Go client sends the fields of the type oidc with empty values.
		OIDCClientID, OIDCClientSecret                 string
		OIDCScopes, OIDCACRValues, AllowedRedirectURIs []string
		OIDCClientAssertion                            map[string]any
		OIDCClientUsePKCE, VerboseOIDCLogging          bool
	}
	if err := consultypes.DecodeStrictly([]byte(config), &c); err != nil {
		return nil, fmt.Errorf("error decoding Config: %w", err)
	}
	if c.OIDCClientID+c.OIDCClientSecret != "" || len(c.OIDCScopes)+len(c.OIDCACRValues)+len(c.AllowedRedirectURIs)+len(c.OIDCClientAssertion) > 0 ||
		c.OIDCClientUsePKCE || c.VerboseOIDCLogging {
		return nil, errors.New("the Config has a field that applies only to the type oidc")
	}
	for _, mappings := range []map[string]string{c.ClaimMappings, c.ListClaimMappings} {
		if names := slices.Sorted(maps.Values(mappings)); len(slices.Compact(names)) != len(mappings) {
			return nil, errors.New("two claims are mapped to the same name")
		}
	}
	trust, err := idtoken.NewTrust(idtoken.TrustConfig{
		JWTValidationPubKeys: c.JWTValidationPubKeys, JWKSURL: c.JWKSURL, JWKSCACert: c.JWKSCACert,
		OIDCDiscoveryURL: c.OIDCDiscoveryURL, OIDCDiscoveryCACert: c.OIDCDiscoveryCACert,
		BoundIssuer: c.BoundIssuer, BoundAudiences: c.BoundAudiences, JWTSupportedAlgs: c.JWTSupportedAlgs,
		ExpirationLeeway: time.Duration(c.ExpirationLeeway), NotBeforeLeeway: time.Duration(c.NotBeforeLeeway), ClockSkewLeeway: time.Duration(c.ClockSkewLeeway),
	})
	if err != nil {
		return nil, err
	}
	return &jwtMethod{trust: trust, values: c.ClaimMappings, lists: c.ListClaimMappings}, nil
}

// parsed returns the parsed Config of a stored auth method. It can fail for an auth method from a
// snapshot.
func (s *Service) parsed(m *access.AuthMethod) (*jwtMethod, error) {
	if m.Type != jwtType {
		return nil, unsupportedType(m.Type)
	}
	return s.methods.get(m.Config, parseJWTMethod)
}

// mappedClaims holds the claims of a login that selectors and bind names can refer to. A claim that
// the token lacks has no entry.
type mappedClaims struct {
	Values map[string]string   `bexpr:"value"`
	Lists  map[string][]string `bexpr:"list"`
}

func (m *jwtMethod) mapClaims(claims idtoken.Claims) (mappedClaims, error) {
	mapped := mappedClaims{Values: map[string]string{}, Lists: map[string][]string{}}
	for claim, name := range m.values {
		if v := claimAt(claims, claim); v != nil {
			text, ok := idtoken.TextOf(v)
			if !ok {
				return mapped, fmt.Errorf("the claim %q is not a string, number or boolean", claim)
			}
			mapped.Values[name] = text
		}
	}
	for claim, name := range m.lists {
		v := claimAt(claims, claim)
		elements, isList := v.([]any)
		if !isList && v != nil {
			elements = []any{v}
		}
		for _, element := range elements {
			text, ok := idtoken.TextOf(element)
			if !ok {
				return mapped, fmt.Errorf("the claim %q is not a list of strings, numbers or booleans", claim)
			}
			mapped.Lists[name] = append(mapped.Lists[name], text)
		}
	}
	return mapped, nil
}

// claimAt returns a claim, or nil. A name that begins with a slash is a JSON pointer (RFC 6901).
func claimAt(claims idtoken.Claims, name string) any {
	pointer, nested := strings.CutPrefix(name, "/")
	if !nested {
		return claims[name]
	}
	var at any = map[string]any(claims)
	for part := range strings.SplitSeq(pointer, "/") {
		switch in := at.(type) {
		case map[string]any:
			at = in[strings.ReplaceAll(strings.ReplaceAll(part, "~1", "/"), "~0", "~")]
		case []any:
			i, err := strconv.Atoi(part)
			if err != nil || i < 0 || i >= len(in) {
				return nil
			}
			at = in[i]
		default:
			return nil
		}
	}
	return at
}

// cache holds the results of parsing stored texts, so that a login does not parse them again. The
// zero value is ready to use.
type cache[T any] struct {
	mu      sync.Mutex // leaf lock
	results map[string]func() (T, error)
	bytes   int
}

// maxCacheBytes is the total size of the texts at which a cache is emptied.
const maxCacheBytes = 8 << 20

func (c *cache[T]) get(text string, parse func(string) (T, error)) (T, error) {
	c.mu.Lock()
	result := c.results[text]
	if result == nil {
		if c.results == nil || c.bytes > maxCacheBytes {
			c.results, c.bytes = map[string]func() (T, error){}, 0
		}
		result = sync.OnceValues(func() (T, error) { return parse(text) })
		c.results[text], c.bytes = result, c.bytes+len(text)
	}
	c.mu.Unlock()
	return result()
}
