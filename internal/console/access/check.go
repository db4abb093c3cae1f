package access

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/security/policy"
)

// resourceType is a choice for the type of the resource.
type resourceType struct{ Value, Label string }

func resourceTypes(v viewer) (types []resourceType) {
	labels := map[string]string{
		admintypes.KeyspaceEtcd: "etcd key", admintypes.KeyspaceConsulKV: "Consul KV entry",
		"service": "service", "node": "node", "session": "sessions of a node", "agent": "agent of a node", "event": "user event",
		"acl": "ACLs (no name)", "keyring": "keyring (no name)", "operator": "operator (no name)",
	}
	for _, name := range admintypes.ResourceTypes(v.Mode) {
		types = append(types, resourceType{name, labels[name]})
	}
	return types
}

// spell returns a resource as `holdfast access check` takes it. The form has a field for the type,
// so a colon in the name is part of that name.
func spell(typ, name string, types []resourceType) (string, error) {
	if !slices.ContainsFunc(types, func(t resourceType) bool { return t.Value == typ }) {
		return "", web.Invalid("this cluster has no resource of this type", "choose a type from the list")
	}
	if name != "" && slices.Contains([]string{"acl", "keyring", "operator"}, typ) {
		return "", web.Invalid("this type of resource has no names", "leave the field Resource empty")
	}
	if typ == types[0].Value && !strings.Contains(name, ":") {
		return name, nil
	}
	return typ + ":" + name, nil
}

// check serves "Can X do Y?". The member's route is a POST, but changes nothing.
func check(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	types := resourceTypes(v)
	typ := cmp.Or(r.Form.Get("type"), types[0].Value)
	q := admintypes.AccessCheck{
		Name: r.Form.Get("name"), Kind: r.Form.Get("kind"), Verb: cmp.Or(r.Form.Get("verb"), "read"),
		Resource: r.Form.Get("resource"), Prefix: r.Form.Get("prefix") != "",
	}

	var actions []string
	for _, a := range policy.Actions() {
		actions = append(actions, actionName(a.String()))
	}
	data := map[string]any{
		"Viewer": v, "Tab": "access/check", "Question": q, "Actions": actions, "Type": typ, "Types": types,
		"Verbs": []string{"read", "write", "list", "do"}, "Kinds": []string{"admin", "client", "agent", "kms"},
	}
	view := web.View{Template: "check", Title: "Can X do Y?", Data: data}
	if q.Name == "" || !r.Form.Has("verb") { // a link from a subject only fills in the name
		return view, nil
	}

	if q.Verb != "do" {
		var err error
		if q.Resource, err = spell(typ, q.Resource, types); err != nil {
			data["Problem"] = web.ProblemOf(err)
			return view, nil
		}
	}
	d, err := api.CheckAccess.Call(ctx, r.Cluster, q)
	if err != nil {
		p := web.ProblemOf(err)
		if p.State == "unavailable" {
			return web.View{}, err
		}
		data["Problem"] = p
		return view, nil
	}
	args := flags("--kind", q.Kind)
	if q.Prefix {
		args = append(args, "--prefix")
	}
	data["Decision"], data["Args"] = d, append(args, operands(q.Name, q.Verb, q.Resource)...)
	return view, nil
}
