package access

import (
	"cmp"
	"context"
	"net/url"
	"slices"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/console/web"
)

func grantsContain(g consultypes.Grants, filter string) bool {
	return contains(filter, g.Identities()...) ||
		slices.ContainsFunc(slices.Concat(g.Policies, g.Roles), func(l consultypes.Link) bool { return contains(filter, l.ID, l.Name) })
}

// aclToken is a Consul ACL token. It has no field for the secret, so no page can show the secret.
type aclToken struct {
	AccessorID string
	consultypes.TokenDetails
}

// aclList describes a tab that lists ACL objects.
type aclList[T any] struct {
	path, title string
	one, many   string // many is also the API's path below acl/
	match       func(object T, filter string) bool
	compare     func(a, b T) int
}

func (l aclList[T]) serve(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	var all []T
	if _, err := r.Consul.Get(ctx, "/v1/acl/"+l.many, nil, &all); err != nil {
		return absent(v, l.path, l.title, err)
	}
	q := r.Form.Get("q")
	all = slices.DeleteFunc(all, func(object T) bool { return !l.match(object, q) })
	slices.SortFunc(all, l.compare)
	return web.View{Template: "acl-" + l.many, Title: l.title, Refresh: listRefresh, Data: map[string]any{
		"Viewer": v, "Tab": l.path, "Q": q, "Page": paginate(r, "page", all, l.one, l.many),
	}}, nil
}

func listACLTokens(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	return aclList[aclToken]{
		"access", "Tokens", "token", "tokens",
		func(t aclToken, q string) bool {
			return contains(q, t.AccessorID, t.Description, t.AuthMethod) || grantsContain(t.Grants, q)
		},
		func(a, b aclToken) int {
			return cmp.Or(b.CreateTime.Compare(a.CreateTime), cmp.Compare(a.AccessorID, b.AccessorID))
		},
	}.serve(ctx, r, v)
}

func listACLRoles(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	return aclList[consultypes.Role]{
		"access/roles", "Roles", "role", "roles",
		func(role consultypes.Role, q string) bool {
			return contains(q, role.ID, role.Name, role.Description) || grantsContain(role.Grants, q)
		},
		func(a, b consultypes.Role) int { return cmp.Compare(a.Name, b.Name) },
	}.serve(ctx, r, v)
}

func listACLPolicies(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	return aclList[consultypes.Policy]{
		"access/policies", "Policies", "policy", "policies",
		func(p consultypes.Policy, q string) bool { return contains(q, p.ID, p.Name, p.Description) },
		func(a, b consultypes.Policy) int { return cmp.Compare(a.Name, b.Name) },
	}.serve(ctx, r, v)
}

// expandedToken is a token with all policies that apply to it, including those of its roles.
type expandedToken struct {
	aclToken
	consultypes.Expansion
}

// Admin reports whether the token has the policy global-management, directly or through a role.
func (t expandedToken) Admin() bool {
	return slices.ContainsFunc(t.ExpandedPolicies, consultypes.Policy.Management)
}

func fetchACLToken(ctx context.Context, r *web.Request, id string) (t expandedToken, err error) {
	if id == "" {
		return t, errNoACLToken
	}
	_, err = r.Consul.Get(ctx, "/v1/acl/token/"+consulclient.Escape(id), url.Values{"expanded": {"true"}}, &t)
	if aclNotFound(err) || err == nil && t.AccessorID == "" {
		err = errNoACLToken
	}
	return t, err
}

var errNoACLToken = web.NotFound("no token has this accessor ID", "it may have expired or been deleted")

// aclNotFound reports whether err is the denial with which Consul reports a missing ACL object.
func aclNotFound(err error) bool { return denied(err) && contains("ACL not found", err.Error()) }

func showACLToken(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	t, err := fetchACLToken(ctx, r, r.Form.Get("id"))
	if err != nil {
		return absent(v, "access", "This token", err)
	}
	return web.View{Template: "acl-token", Title: cmp.Or(t.Description, t.AccessorID), Refresh: listRefresh, Data: t}, nil
}

func showOwnACLToken(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	data := map[string]any{"Viewer": v, "Tab": "access/self"}
	if v.Token != nil {
		t, err := fetchACLToken(ctx, r, "self")
		if err != nil {
			return absent(v, "access/self", "Your token", err)
		}
		data["Token"] = t
	}
	return web.View{Template: "acl-self", Title: "Your access", Refresh: listRefresh, Data: data}, nil
}

func showACLPolicy(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	id := r.Form.Get("id")
	if id == "" {
		return web.View{Redirect: "access/policies"}, nil
	}
	var p consultypes.Policy
	_, err := r.Consul.Get(ctx, "/v1/acl/policy/"+consulclient.Escape(id), nil, &p)
	switch {
	case aclNotFound(err) || err == nil && p.ID == "":
		return web.View{}, web.NotFound("no policy has this ID", "it may have been deleted")
	case err != nil:
		return absent(v, "access/policies", "This policy", err)
	}
	return web.View{Template: "acl-policy", Title: p.Name, Refresh: listRefresh, Data: p}, nil
}
