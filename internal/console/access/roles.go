package access

import (
	"context"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/security/policy"
)

// builtinRole is a row in the list of built-in roles.
type builtinRole struct {
	policy.BuiltinRole
	Holders int
}

// etcdRole is an etcd role and its users.
type etcdRole struct {
	Name         string
	Rules, Users []string
	Admin        bool // equivalent to admin
}

// etcdRolesOf returns the etcd roles by name. A member of an earlier release reports only the roles
// that a user has.
func etcdRolesOf(list admintypes.AccessList, v viewer) map[string]*etcdRole {
	roles := map[string]*etcdRole{}
	get := func(role admintypes.EtcdRole) *etcdRole {
		if roles[role.Name] == nil {
			roles[role.Name] = &etcdRole{Name: role.Name, Rules: etcdRules(role), Admin: v.Etcd() && role.Name == etcdRoot}
		}
		return roles[role.Name]
	}
	for _, role := range list.EtcdRoles {
		get(role)
	}
	for _, i := range list.Identities {
		if i.User == nil {
			continue
		}
		for _, role := range i.User.Roles {
			held := get(role)
			held.Users = append(held.Users, i.Name)
		}
	}
	return roles
}

func listRoles(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	list, err := api.ListAccess.Call(ctx, r.Cluster, api.AccessQuery{})
	if err != nil && (v.Etcd() || !denied(err)) {
		return absent(v, "access/roles", "Roles", err)
	}
	q := r.Form.Get("q")
	var builtin []builtinRole
	for _, role := range policy.BuiltinRoles() {
		row := builtinRole{BuiltinRole: role}
		for _, i := range list.Identities {
			if slices.Contains(i.Roles, role.String()) {
				row.Holders++
			}
		}
		if !v.Etcd() && contains(q, role.String(), role.Summary()) {
			builtin = append(builtin, row)
		}
	}
	roles := etcdRolesOf(list, v)
	var rows []*etcdRole
	for _, name := range slices.Sorted(maps.Keys(roles)) {
		if role := roles[name]; contains(q, name) || contains(q, role.Rules...) || contains(q, role.Users...) {
			rows = append(rows, role)
		}
	}
	view := web.View{Template: "roles", Title: "Roles", Data: map[string]any{
		"Viewer": v, "Tab": "access/roles", "Q": q, "Builtin": builtin, "Problem": web.ProblemOf(err),
		"Inactive": !v.Etcd() && !list.AuthEnabled, "Total": len(roles), "Page": paginate(r, "page", rows, "etcd role", "etcd roles"),
	}}
	if err == nil {
		view.Refresh = listRefresh
	}
	return view, nil
}

func showEtcdRole(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	list, err := api.ListAccess.Call(ctx, r.Cluster, api.AccessQuery{})
	if err != nil {
		return absent(v, "access/roles", "This role", err)
	}
	role := etcdRolesOf(list, v)[r.Form.Get("name")]
	if role == nil {
		return web.View{}, web.NotFound("no etcd role has this name", "the Roles tab of Access lists all roles")
	}
	return web.View{Template: "role", Title: role.Name, Refresh: listRefresh, Data: map[string]any{
		"Viewer": v, "Role": role, "Inactive": !v.Etcd() && !list.AuthEnabled,
		"Rules": paginate(r, "rules", role.Rules, "rule", "rules"), "Users": paginate(r, "page", role.Users, "user", "users"),
	}}, nil
}
