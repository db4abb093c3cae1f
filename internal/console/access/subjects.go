package access

import (
	"context"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/security/policy"
)

// etcdRoot is the etcd role that has all of etcd's permissions.
const etcdRoot = "root"

// subjectRow is an identity in the list of subjects.
type subjectRow struct {
	admintypes.Identity
	Summary []string // its roles and rules
}

func listSubjects(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	title, one, many := "Subjects", "subject", "subjects"
	if v.Etcd() {
		title, one, many = "Users", "user", "users"
	}
	list, err := api.ListAccess.Call(ctx, r.Cluster, api.AccessQuery{})
	if err != nil {
		return absent(v, "access", title, err)
	}
	q, kind, admins := r.Form.Get("q"), r.Form.Get("kind"), r.Form.Get("admins") != ""
	var rows []subjectRow
	for _, i := range list.Identities {
		row := subjectRow{i, i.Lines()}
		if i.User != nil {
			for _, role := range i.User.Roles {
				line := "etcd role " + role.Name
				if !v.Etcd() && !list.AuthEnabled {
					line += " (inactive)"
				}
				row.Summary = append(row.Summary, line)
			}
		}
		if (kind == "" || kind == i.Kind) && (!admins || i.EquivalentToAdmin) && (contains(q, i.Name) || contains(q, row.Summary...)) {
			rows = append(rows, row)
		}
	}
	return web.View{Template: "subjects", Title: title, Refresh: listRefresh, Data: map[string]any{
		"Viewer": v, "Tab": "access", "Q": q, "Kind": kind, "Admins": admins, "Kinds": []string{"admin", "client", "agent", "kms"},
		"Total": len(list.Identities), "Page": paginate(r, "page", rows, one, many),
	}}, nil
}

func showSubject(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	name, kind := r.Form.Get("name"), r.Form.Get("kind")
	if name == "" {
		return web.View{Redirect: "access"}, nil
	}
	list, err := api.ListAccess.Call(ctx, r.Cluster, api.AccessQuery{Name: name})
	if err != nil {
		return absent(v, "access", "This subject", err)
	}
	at := slices.IndexFunc(list.Identities, func(i admintypes.Identity) bool { return kind == "" || i.Kind == kind })
	if at < 0 {
		return web.View{}, web.NotFound("no identity of this kind has this name", "choose Access in the navigation to list all identities")
	}
	i := list.Identities[at]
	return web.View{Template: "subject", Title: i.Name, Refresh: listRefresh, Data: map[string]any{
		"Viewer": v, "Identity": i, "Namesakes": slices.Delete(list.Identities, at, at+1),
		"Permissions": paginate(r, "rules", permissionsOf(i.Permissions, i.User, !v.Etcd() && !list.AuthEnabled), "permission", "permissions"),
		"Credentials": paginate(r, "page", i.Credentials, "credential", "credentials"),
	}}, nil
}

func showSelf(_ context.Context, r *web.Request, v viewer) (web.View, error) {
	var actions []string
	for _, a := range v.Actions {
		actions = append(actions, actionName(a))
	}
	slices.Sort(actions)
	return web.View{Template: "self", Title: "Your access", Refresh: listRefresh, Data: map[string]any{
		"Viewer": v, "Tab": "access/self", "Actions": actions,
		"Permissions": paginate(r, "rules", ownPermissions(v).Rows, "permission", "permissions"),
		"MayList":     v.Name != "" && slices.Contains(v.Actions, listRight(v).String()),
	}}, nil
}

// listRight returns the permission that `holdfast access show` needs.
func listRight(v viewer) policy.Action {
	if v.Etcd() {
		return policy.AuthAdmin
	}
	return policy.AccessRead
}

// actionName returns the name of an administrative action as `holdfast access check` spells it.
func actionName(name string) string { return strings.ReplaceAll(name, " ", "-") }

// permission is one thing that an identity may do. At most one of Role and EtcdRole is set.
type permission struct {
	Role, EtcdRole string
	Text           string
	Inactive       bool // the etcd role applies only after authentication is enabled
}

// permissionsOf lists the roles and rules of a subject and of its etcd user, which may be nil.
func permissionsOf(p admintypes.Permissions, user *admintypes.EtcdUser, inactive bool) (all []permission) {
	for _, name := range p.Roles {
		row := permission{Role: name}
		for _, role := range policy.BuiltinRoles() {
			if role.String() == name {
				row.Text = role.Summary()
			}
		}
		all = append(all, row)
	}
	for _, rule := range p.Rules {
		all = append(all, permission{Text: rule.String()})
	}
	if user == nil {
		return all
	}
	for _, role := range user.Roles {
		lines := etcdRules(role)
		if len(lines) == 0 {
			lines = []string{"has no rules"}
		}
		for _, line := range lines {
			all = append(all, permission{EtcdRole: role.Name, Text: line, Inactive: inactive})
		}
	}
	return all
}

// etcdRules describes what an etcd role permits.
func etcdRules(role admintypes.EtcdRole) []string {
	if role.Name == etcdRoot {
		return []string{"has all permissions of the etcd API"}
	}
	return admintypes.Permissions{Rules: role.Rules}.Lines()
}

// ownPermissions lists the permissions of the console's user.
func ownPermissions(v viewer) paged[permission] {
	var p admintypes.Permissions
	switch {
	case v.Subject != nil:
		p = *v.Subject
	case v.Kind != "" && v.Kind != "client" && !v.Etcd(): // the certificate has its role by itself
		p.Roles = []string{v.Kind}
	}
	return paged[permission]{Rows: permissionsOf(p, v.User, false)}
}
