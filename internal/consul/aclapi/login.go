package aclapi

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/store/access"
)

const (
	maxLogins     = 1024 // in progress on one server; package idtoken limits their use of processors
	maxLoginBytes = 64 << 10
	maxMetaBytes  = 4 << 10 // of the JSON that is stored in the token's description
	loginAttempts = 3
)

// Reasons for refusing a login, as they appear in the audit log.
var (
	errUnknownMethod = fault.New(fault.Denied, "the auth method does not exist")
	errBearerToken   = fault.New(fault.Denied, "the bearer token is not accepted")
	errNoBinding     = fault.New(fault.Denied, "no binding rule grants a permission")
	errBinding       = fault.New(fault.Denied, "a binding rule cannot be applied")
)

type loginRequest struct {
	consultypes.Login
	tenancy
}

func (c *call) login() (any, error) {
	refused := false
	defer func() {
		if c.logins.Add(-1); refused { // a delayed refusal must not count toward maxLogins
			c.core.DelayRefusal(c.ctx)
		}
	}()
	if c.logins.Add(1) > maxLogins {
		return nil, refuse(http.StatusTooManyRequests, "Too many logins at once; try again later")
	}
	if len(c.body) > maxLoginBytes {
		return nil, refuse(http.StatusRequestEntityTooLarge, "Request body too large, max size: %d bytes", maxLoginBytes)
	}
	var r loginRequest
	if err := c.decode(&r); err != nil {
		return nil, err
	}
	description := "token created via login"
	if len(r.Meta) > 0 {
		meta, err := json.Marshal(r.Meta)
		if err != nil || len(meta) > maxMetaBytes {
			return nil, badRequest("Meta is limited to %d bytes", maxMetaBytes)
		}
		description += ": " + string(meta)
	}
	for range loginAttempts {
		t, err := c.attemptLogin(&r, description)
		refused = err != nil && fault.From(err).Kind == fault.Denied
		switch f := fault.From(err); {
		case err == nil:
			return c.tokenOf(t), nil
		case errors.Is(err, access.ErrChanged), errors.Is(err, access.ErrNotFound), errors.Is(err, access.ErrInvalid):
			// The auth method, a binding rule, a role or a policy has changed since the verification.
		case f.Is(errUnknownMethod):
			c.core.RecordRefusal(c.who, "acl login", err)
			return nil, refuse(http.StatusForbidden, "ACL not found: %s", f.Reason)
		case f.Kind == fault.Denied:
			c.core.RecordRefusal(c.who, "acl login with "+r.AuthMethod, err)
			return nil, refuse(http.StatusForbidden, "Permission denied: %s: %s", f.Reason, f.Hint)
		default:
			return nil, err
		}
	}
	return nil, invalid("the auth method or its binding rules changed during the login; try again")
}

// attemptLogin verifies a login, and only then creates its token.
func (c *call) attemptLogin(r *loginRequest, description string) (*access.Token, error) {
	if _, err := c.loadAnonymously(false); err != nil {
		return nil, err
	}
	stored := access.Get[*access.AuthMethod](c.view, r.AuthMethod)
	if stored == nil {
		return nil, errUnknownMethod
	}
	m, err := c.parsed(stored)
	if err != nil {
		c.warn("an auth method cannot be used", "auth-method", stored.Name, "error", err)
		return nil, invalid("the auth method cannot be used; the server's log has the reason")
	}
	claims, err := c.verifier.VerifyTrusted(c.ctx, m.trust, strings.TrimSpace(r.BearerToken))
	switch {
	case errors.Is(err, idtoken.ErrToken):
		return nil, errBearerToken.WithHint("%s", fault.From(err).Hint)
	case errors.Is(err, idtoken.ErrKeys): // the cause names internal addresses
		c.warn("cannot fetch the keys of an auth method", "auth-method", stored.Name, "error", fault.From(err).Hint)
		return nil, invalid("the keys of the auth method cannot be fetched; the server's log has the reason")
	case err != nil:
		return nil, err
	}
	mapped, err := m.mapClaims(claims)
	if err != nil {
		return nil, errBearerToken.WithHint("%v", err)
	}
	t := &access.Token{Description: description, AuthMethod: stored.Name, Local: stored.TokenLocality != "global"}
	if stored.MaxTokenTTL > 0 {
		t.Expires = c.o.Now().Add(time.Duration(stored.MaxTokenTTL)).UnixMilli()
	}
	ops, err := c.applyBindingRules(t, m, mapped)
	if err != nil {
		return nil, err
	}
	if err := c.assignIDs(t); err != nil {
		return nil, err
	}
	ops = append(ops, unchanged(stored), access.Op{Verb: access.Create, Object: t})
	result, err := c.core.Access.Login(c.ctx, c.who, access.Change{Datacenter: c.o.Datacenter, Ops: ops})
	if err != nil {
		return nil, err
	}
	c.view = result.View
	return result.Objects[len(ops)-1].(*access.Token), nil
}

// unchanged returns an operation that fails if o has been changed or deleted.
func unchanged(o access.Object) access.Op {
	return access.Op{Verb: access.Check, Index: o.Meta().ModifyIndex, Object: access.Named(o.Kind(), o.Key())}
}

// applyBindingRules adds to t what the matching rules of its auth method bind. It returns a Check
// operation for each of these rules. A rule that cannot be evaluated fails the login, because the
// rule may bind a policy that restricts the token.
func (c *call) applyBindingRules(t *access.Token, m *jwtMethod, claims mappedClaims) (checks []access.Op, _ error) {
	for _, rule := range access.All[*access.BindingRule](c.view) {
		if rule.AuthMethod != t.AuthMethod {
			continue
		}
		matches := false
		s, err := c.compileSelector(m, rule.Selector)
		if err == nil {
			matches, err = s.matches(claims)
		}
		var b binding
		if err == nil && matches {
			b, err = m.bind(rule, claims)
		}
		if err != nil {
			return nil, errBinding.WithHint("rule %s: %v", rule.ID, err)
		}
		if matches {
			c.grant(t, b)
			checks = append(checks, unchanged(rule))
		}
	}
	if t.Identities = distinct(t.Identities); len(t.Identities)+len(t.Roles)+len(t.Policies) == 0 {
		return nil, errNoBinding.WithHint("no selector matches the token's claims, or the bound roles and policies do not exist")
	}
	return checks, nil
}

// grant adds b to t. As in Consul, a role or policy that does not exist is skipped.
func (c *call) grant(t *access.Token, b binding) {
	switch b.bindType {
	case bindService:
		t.Identities = append(t.Identities, access.Identity{Kind: access.ServiceIdentity, Name: b.name})
	case bindNode:
		t.Identities = append(t.Identities, access.Identity{Kind: access.NodeIdentity, Name: b.name, Datacenters: []string{c.o.Datacenter}})
	case bindTemplate:
		t.Identities = append(t.Identities, access.Identity{Kind: access.TemplatedPolicy, Template: b.name, Name: b.variable})
	case bindRole:
		if r := c.view.RoleByName(b.name); r != nil {
			t.Roles = append(t.Roles, access.Link{ID: r.ID})
		}
	case bindPolicy:
		if p := c.view.PolicyByName(b.name); p != nil {
			t.Policies = append(t.Policies, access.Link{ID: p.ID})
		}
	}
}
