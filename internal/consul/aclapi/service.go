// Package aclapi implements Consul's endpoints below /v1/acl/: bootstrap, tokens, policies, roles,
// templated policies, and login with JWT auth methods.
//
// A Service runs only on servers, and does not speak HTTP: package consulapi passes it requests,
// including those that client agents forward. Every endpoint checks the caller's permission before
// it looks at the request, so a caller without the permission learns nothing.
package aclapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// Options configures a Service.
type Options struct {
	Core       func() (*core.Core, error) // fails while the server has no running member
	Datacenter string
	DataDir    string // may contain the bootstrap reset file; if empty, no reset is possible
	Now        func() time.Time
	Rand       io.Reader
	Log        *slog.Logger

	Node, DownPolicy string // reported in expanded tokens

	// NodesByToken returns the agents that obtained a certificate with a token, by accessor ID. The
	// ID is empty if it is unknown. NodesByToken is nil if tokens cannot obtain certificates.
	NodesByToken func(context.Context) (map[string][]string, error)
	// ExportTargets lists the backup recipients and the other export targets of the cluster. It is optional.
	ExportTargets func(context.Context) ([]pkitypes.Credential, error)
}

// Service serves the ACL endpoints. It is safe for concurrent use.
type Service struct {
	o        Options
	routes   []route
	verifier *idtoken.Verifier

	methods   cache[*jwtMethod]     // by Config
	selectors cache[*claimSelector] // by expression
	logins    atomic.Int64          // logins in progress
	warnedAt  atomic.Int64          // time of the last call of warn, in Unix seconds
}

// New returns a Service.
func New(o Options) *Service {
	return &Service{o: o, routes: routes(), verifier: idtoken.NewVerifier(authn.Env{Now: o.Now, Rand: o.Rand, Log: o.Log})}
}

// handler returns the value that is sent as JSON.
type handler func(*call) (any, error)

// route is an endpoint. A * in the pattern matches any text, which becomes call.name.
type route struct {
	pattern string
	methods map[string]handler
}

// routes returns the endpoints. The first route that matches applies.
func routes() []route {
	const get, put, post, del = http.MethodGet, http.MethodPut, http.MethodPost, http.MethodDelete
	type by = map[string]handler
	return []route{
		{"bootstrap", by{put: (*call).bootstrap}},
		{"replication", by{get: (*call).replication}},
		{"login", by{post: (*call).login}},
		{"logout", by{post: (*call).logout}},

		{"tokens", by{get: reading((*call).listTokens)}},
		{"token", by{put: writing((*call).createToken)}},
		{"token/self", by{get: (*call).ownToken}},
		{"token/*/clone", by{put: writing((*call).cloneToken)}},
		{"token/*", by{get: reading((*call).getToken), put: writing((*call).putToken), del: writing((*call).deleteToken)}},

		{"policies", by{get: reading((*call).listPolicies)}},
		{"policy", by{put: writing((*call).putPolicy)}},
		{"policy/name/*", by{get: reading((*call).getPolicyByName)}},
		{"policy/*", by{get: reading(showing(policyOf)), put: writing((*call).putPolicy), del: writing(remove[*access.Policy])}},

		{"roles", by{get: reading((*call).listRoles)}},
		{"role", by{put: writing((*call).putRole)}},
		{"role/name/*", by{get: reading((*call).getRoleByName)}},
		{"role/*", by{get: reading((*call).getRole), put: writing((*call).putRole), del: writing(remove[*access.Role])}},

		{"templated-policies", by{get: reading((*call).listTemplates)}},
		{"templated-policy/name/*", by{get: reading((*call).getTemplate)}},
		{"templated-policy/preview/*", by{post: reading((*call).previewTemplate)}},

		{"auth-methods", by{get: reading((*call).listMethods)}},
		{"auth-method", by{put: writing((*call).putMethod)}},
		{"auth-method/*", by{get: reading(showing(methodOf)), put: writing((*call).putMethod), del: writing(remove[*access.AuthMethod])}},

		{"binding-rules", by{get: reading((*call).listBindingRules)}},
		{"binding-rule", by{put: writing((*call).putBindingRule)}},
		{"binding-rule/*", by{get: reading(showing(bindingRuleOf)), put: writing((*call).putBindingRule), del: writing(remove[*access.BindingRule])}},
	}
}

func (r *route) match(path string) (name string, ok bool) {
	prefix, suffix, wild := strings.Cut(r.pattern, "*")
	if !wild {
		return "", path == r.pattern
	}
	if name, ok = strings.CutPrefix(path, prefix); !ok {
		return "", false
	}
	return strings.CutSuffix(name, suffix)
}

// Serve handles a request. who must carry the caller's unresolved secret. Serve returns an error
// only for conditions that all endpoints share, such as a missing permission, an unknown token or
// an outage.
func (s *Service) Serve(ctx context.Context, who policy.Principal, r Request) (Response, error) {
	c := &call{Service: s, ctx: ctx, who: who, body: r.Body, header: map[string]string{}}
	result, err := c.dispatch(&r)
	if errors.Is(err, state.ErrTokenNotFound) && c.awaitsBootstrap() {
		err = refuse(http.StatusForbidden, "ACL system must be bootstrapped before making any requests that require authorization: ACL not found")
	}
	if refused, ok := errors.AsType[*refusal](err); ok {
		c.header["Content-Type"] = "text/plain; charset=utf-8"
		return Response{Status: refused.status, Header: c.header, Body: []byte(refused.text)}, nil
	}
	if err != nil {
		return Response{}, err
	}
	return c.respond(result)
}

func (c *call) dispatch(r *Request) (any, error) {
	if c.who.ACL() == policy.ACLOff {
		return nil, refuse(http.StatusUnauthorized, "ACL support disabled")
	}
	path, err := url.PathUnescape(r.Path)
	if err != nil {
		return nil, badRequest("Invalid URL path")
	}
	if c.query, err = url.ParseQuery(r.Query); err != nil {
		return nil, badRequest("Invalid query string")
	}
	for _, rt := range c.routes {
		name, ok := rt.match(path)
		if !ok {
			continue
		}
		handle := rt.methods[r.Method]
		if handle == nil {
			c.header["Allow"] = strings.Join(append([]string{http.MethodOptions}, slices.Sorted(maps.Keys(rt.methods))...), ",")
			if r.Method == http.MethodOptions {
				return nil, refuse(http.StatusOK, "")
			}
			return nil, refuse(http.StatusMethodNotAllowed, "method %s not allowed", r.Method)
		}
		// Consul's Go client escapes a name twice. No valid name contains a percent sign.
		if c.name, err = url.PathUnescape(name); err != nil {
			c.name = name
		}
		if c.core, err = c.o.Core(); err != nil {
			return nil, err
		}
		return handle(c)
	}
	switch first, _, _ := strings.Cut(path, "/"); first {
	case "create", "update", "destroy", "info", "clone", "list", "rules":
		return nil, refuse(http.StatusGone, "Endpoint /v1/acl/%s for the legacy ACL system was removed in Consul 1.11; use /v1/acl/token and /v1/acl/policy", first)
	case "oidc":
		return nil, refuse(http.StatusNotImplemented, "OIDC login is a feature of Consul Enterprise; use an auth method of type jwt")
	}
	return nil, refuse(http.StatusNotFound, "Invalid URL path: not a recognized HTTP API endpoint")
}

// refusal is an error that is sent as a plain text response.
type refusal struct {
	status int
	text   string
}

// Error returns the text of the response.
func (r *refusal) Error() string { return r.text }

func refuse(status int, format string, args ...any) error {
	return &refusal{status, fmt.Sprintf(format, args...)}
}

// badRequest returns the error for a request that cannot be decoded.
func badRequest(format string, args ...any) error {
	return refuse(http.StatusBadRequest, "Bad request: "+format, args...)
}

// invalid returns the error for an object that cannot be stored. Consul reports such an object with
// status 500, and its clients recognize a duplicate name by that status.
func invalid(format string, args ...any) error {
	return refuse(http.StatusInternalServerError, format, args...)
}

// missing returns the error for an object that does not exist. Terraform recognizes a deleted
// object by the last words. The status distinguishes this error from an unknown token of the
// caller.
func missing(kind fmt.Stringer) error {
	return refuse(http.StatusNotFound, "Requested %s does not exist: ACL not found", kind)
}

// listed returns all objects of type T. If there are many, the call first waits for its turn.
func listed[T access.Object](c *call) ([]T, error) {
	var zero T
	if err := turns.From(c.ctx).Expect(c.ctx, turns.Row*int64(c.view.Len(zero.Kind()))); err != nil {
		return nil, err
	}
	return access.All[T](c.view), nil
}
