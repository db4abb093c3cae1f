package aclapi

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/uuid"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	hiddenSecret   = "<hidden>"
	minTokenTTL    = time.Minute
	maxTokenTTL    = 100 * 365 * 24 * time.Hour           // keeps all times within the range of JSON
	reservedPrefix = "00000000-0000-0000-0000-0000000000" // of the IDs of built-in objects
)

// tokenRequest adds the fields that occur only in requests.
type tokenRequest struct {
	consultypes.Token
	tenancy
	AuthMethodNamespace string
	Rules               string // of a legacy token; older clients send an empty value
}

// tokenOf returns the JSON form of t, including its secret.
func (c *call) tokenOf(t *access.Token) consultypes.Token {
	public := *t
	public.SecretID = "" // a caller that sees only the hash must not be able to test guesses against it
	return consultypes.Token{AccessorID: t.AccessorID, SecretID: t.SecretID, TokenDetails: consultypes.TokenDetails{
		Description: t.Description, Grants: c.grantsOf(t.Policies, t.Roles, t.Identities),
		Local: t.Local, AuthMethod: t.AuthMethod, ExpirationTime: optionalTime(t.Expires),
		CreateTime: time.UnixMilli(t.Created).UTC(), LastUsedTime: optionalTime(t.LastUsed), Version: versionOf(&public),
	}}
}

// redact hides the secrets of tokens unless the caller may write ACLs.
func (c *call) redact(tokens []consultypes.Token) []consultypes.Token {
	if c.checkWrite() != nil {
		for i := range tokens {
			tokens[i].SecretID = hiddenSecret
		}
	}
	return tokens
}

// findToken is like find, but treats an expired token as deleted.
func (c *call) findToken() (*access.Token, error) {
	t, err := find[*access.Token](c)
	if err == nil && t.ExpiredAt(c.o.Now().UnixMilli()) {
		return nil, missing(access.KindToken)
	}
	return t, err
}

func (c *call) getToken() (any, error) {
	t, err := c.findToken()
	if err != nil {
		return nil, err
	}
	return c.expand(t, c.redact([]consultypes.Token{c.tokenOf(t)})[0])
}

func (c *call) ownToken() (any, error) {
	err := c.await(true)
	if err == nil && c.who.Secret() == "" || errors.Is(err, state.ErrTokenNotFound) {
		return nil, refuse(http.StatusForbidden, "token does not exist: ACL not found")
	}
	if err != nil {
		return nil, err
	}
	t := access.Get[*access.Token](c.view, c.caller.Who.Token())
	return c.expand(t, c.tokenOf(t))
}

// expand returns shown, which is the JSON form of t. If the request asks for it, expand adds all
// policies and roles of t.
func (c *call) expand(t *access.Token, shown consultypes.Token) (any, error) {
	wanted, err := strconv.ParseBool(cmp.Or(c.query.Get("expanded"), "true"))
	if err != nil {
		return nil, refuse(http.StatusBadRequest, "Invalid value for ?expanded")
	}
	if !wanted || !c.query.Has("expanded") {
		return shown, nil
	}
	e := consultypes.Expansion{AgentACLDefaultPolicy: "deny", AgentACLDownPolicy: cmp.Or(c.o.DownPolicy, "extend-cache"), ResolvedByAgent: c.o.Node}
	if c.who.ACL() == policy.ACLAllow {
		e.AgentACLDefaultPolicy = "allow"
	}
	links, all := slices.Clone(t.Policies), slices.Clone(t.Identities)
	for _, l := range shown.Roles {
		r := access.Get[*access.Role](c.view, l.ID)
		e.ExpandedRoles, links, all = append(e.ExpandedRoles, c.roleOf(r)), append(links, r.Policies...), append(all, r.Identities...)
	}
	seen := map[string]bool{}
	for _, l := range c.view.Links(access.KindPolicy, links) {
		if !seen[l.ID] {
			seen[l.ID], e.ExpandedPolicies = true, append(e.ExpandedPolicies, policyOf(access.Get[*access.Policy](c.view, l.ID)))
		}
	}
	for _, i := range distinct(all) {
		e.ExpandedPolicies = append(e.ExpandedPolicies, syntheticPolicy(i))
	}
	return consultypes.ExpandedToken{Expansion: e, Token: shown}, nil
}

func (c *call) listTokens() (any, error) {
	policyID, roleID, method, service := c.query.Get("policy"), c.query.Get("role"), c.query.Get("authmethod"), c.query.Get("servicename")
	if filters := slices.DeleteFunc([]string{policyID, roleID, method, service}, func(s string) bool { return s == "" }); len(filters) > 1 {
		return nil, invalid("can only filter by one of policy, role, serviceName, or methodName at a time")
	}
	isService := func(i access.Identity) bool {
		return i.Name == service && (i.Kind == access.ServiceIdentity || i.Template == "builtin/service")
	}
	all, err := listed[*access.Token](c)
	if err != nil {
		return nil, err
	}
	list, now := []consultypes.Token{}, c.o.Now().UnixMilli()
	for _, t := range all {
		switch {
		case t.ExpiredAt(now), method != "" && t.AuthMethod != method, service != "" && !slices.ContainsFunc(t.Identities, isService):
		case c.linksTo(access.KindPolicy, t.Policies, policyID) && c.linksTo(access.KindRole, t.Roles, roleID):
			list = append(list, c.tokenOf(t))
		}
	}
	return c.redact(list), nil
}

// linksTo reports whether links refer to the existing object with the given ID. An empty ID matches
// all links.
func (c *call) linksTo(kind access.Kind, links []access.Link, id string) bool {
	return id == "" || slices.ContainsFunc(c.view.Links(kind, links), func(l access.Link) bool { return l.ID == id })
}

// decodeToken returns the request, and a token with the fields that can be changed.
func (c *call) decodeToken() (*tokenRequest, *access.Token, error) {
	var r tokenRequest
	if err := c.decode(&r); err != nil {
		return nil, nil, err
	}
	if r.Rules != "" {
		return nil, nil, invalid("Rules cannot be specified for this token; create a policy and link it")
	}
	return &r, &access.Token{Description: r.Description, Policies: linksAs[access.Link](r.Policies), Roles: linksAs[access.Link](r.Roles), Identities: identitiesOf(r.Grants)}, nil
}

func (c *call) createToken() (any, error) {
	r, t, err := c.decodeToken()
	if err != nil {
		return nil, err
	}
	if r.AuthMethod != "" {
		return nil, invalid("AuthMethod field is disallowed outside of login")
	}
	if t.Expires, err = r.expiry(c.o.Now()); err != nil {
		return nil, err
	}
	t.AccessorID, t.SecretID, t.Local = r.AccessorID, r.SecretID, r.Local
	return c.storeToken(t, false)
}

// expiry returns the time at which a new token expires, in Unix milliseconds, or 0.
func (r *tokenRequest) expiry(now time.Time) (int64, error) {
	ttl := time.Duration(r.ExpirationTTL)
	at := now.Add(ttl)
	switch {
	case ttl == 0 && r.ExpirationTime.IsZero():
		return 0, nil
	case ttl != 0 && !r.ExpirationTime.IsZero():
		return 0, invalid("Token Expiration TTL and Expiration Time cannot both be set")
	case !r.ExpirationTime.IsZero():
		at, ttl = r.ExpirationTime, r.ExpirationTime.Sub(now)
	}
	return at.UnixMilli(), checkTTL("ExpirationTime", ttl)
}

func checkTTL(field string, ttl time.Duration) error {
	switch {
	case ttl < minTokenTTL:
		return invalid("%s cannot be less than %s in the future (was %s)", field, minTokenTTL, ttl)
	case ttl > maxTokenTTL:
		return invalid("%s cannot be more than 100 years in the future", field)
	}
	return nil
}

// assignIDs checks the IDs that a client has chosen for a new token, and generates the others.
func (s *Service) assignIDs(t *access.Token) (err error) {
	for _, id := range [...]struct {
		field string
		value *string
	}{{"AccessorID", &t.AccessorID}, {"SecretID", &t.SecretID}} {
		switch {
		case *id.value == "":
			*id.value, err = uuid.New(s.o.Rand)
		case !uuid.Valid(*id.value):
			err = invalid("Invalid Token: %s is not a valid UUID", id.field)
		case strings.HasPrefix(*id.value, reservedPrefix):
			err = invalid("Invalid Token: UUIDs with the prefix %q are reserved", reservedPrefix)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *call) storeToken(t *access.Token, replace bool) (any, error) {
	if !replace {
		if err := c.assignIDs(t); err != nil {
			return nil, err
		}
	}
	t, err := store(c, t, replace)
	if err != nil {
		return nil, err
	}
	return c.tokenOf(t), nil
}

func (c *call) putToken() (any, error) {
	if c.name == "" {
		return c.createToken()
	}
	r, t, err := c.decodeToken()
	if err != nil {
		return nil, err
	}
	if t.AccessorID, err = c.targetID(access.KindToken, r.AccessorID); err != nil {
		return nil, err
	}
	old, err := c.findToken()
	switch {
	case err != nil:
		return nil, err
	case r.SecretID != "" && r.SecretID != old.SecretID:
		return nil, invalid("Changing a token's SecretID is not permitted")
	case r.Local != old.Local:
		return nil, invalid("Cannot toggle local mode of %s", old.AccessorID)
	case r.AuthMethod != "" && r.AuthMethod != old.AuthMethod:
		return nil, invalid("Cannot change AuthMethod of %s", old.AccessorID)
	// Terraform sends the time back in whole seconds.
	case r.ExpirationTTL != 0, !r.ExpirationTime.IsZero() && (old.Expires == 0 || r.ExpirationTime.Unix() != old.Expires/1000):
		return nil, invalid("Cannot change expiration time of %s", old.AccessorID)
	}
	return c.storeToken(t, true)
}

func (c *call) cloneToken() (any, error) {
	_, t, err := c.decodeToken()
	if err != nil {
		return nil, err
	}
	old, err := c.findToken()
	if err != nil {
		return nil, err
	}
	if old.AuthMethod != "" {
		return nil, invalid("Cannot clone a token created from an auth method")
	}
	return c.storeToken(&access.Token{
		Description: cmp.Or(t.Description, old.Description), Local: old.Local, Expires: old.Expires, Identities: old.Identities,
		Policies: c.view.Links(access.KindPolicy, old.Policies), Roles: c.view.Links(access.KindRole, old.Roles),
	}, false)
}

func (c *call) deleteToken() (any, error) {
	switch {
	case c.name == access.AnonymousID:
		return nil, invalid("Delete operation not permitted on the anonymous token")
	case strings.EqualFold(c.name, c.caller.Who.Token()):
		return nil, invalid("Deletion of the request's authorization token is not permitted")
	}
	// The change would write a secret to the audit log.
	if c.name != "" && (c.view.TokenBySecret(c.name) != nil || c.view.TokenBySecret(strings.ToLower(c.name)) != nil) {
		return nil, badRequest("the path contains a token's SecretID; use its AccessorID")
	}
	return remove[*access.Token](c)
}

func (c *call) logout() (any, error) {
	if _, err := c.load(core.AccessRequest{Self: true}); err != nil {
		return nil, err
	}
	if c.who.Secret() == "" {
		return nil, refuse(http.StatusForbidden, "ACL not found")
	}
	t := access.Get[*access.Token](c.view, c.caller.Who.Token())
	if t.AuthMethod == "" {
		return nil, refuse(http.StatusForbidden, "Permission denied: token was not created via login")
	}
	_, err := c.apply(access.Op{Verb: access.Logout, Object: access.Named(access.KindToken, t.AccessorID)})
	if err == nil {
		c.nameCertificates(func(accessor string) bool { return accessor == t.AccessorID })
	}
	return true, err
}
