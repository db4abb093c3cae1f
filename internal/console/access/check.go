package access

import (
	"cmp"
	"context"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/security/policy"
)

// check serves "Can X do Y?". The member's route is a POST, but changes nothing.
func check(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	q := admintypes.AccessCheck{
		Name: r.Form.Get("name"), Kind: r.Form.Get("kind"), Verb: cmp.Or(r.Form.Get("verb"), "read"),
		Resource: r.Form.Get("resource"), Prefix: r.Form.Get("prefix") != "",
	}
	var actions []string
	for _, a := range policy.Actions() {
		actions = append(actions, actionName(a.String()))
	}
	data := map[string]any{
		"Viewer": v, "Tab": "access/check", "Question": q, "Actions": actions,
		"Verbs": []string{"read", "write", "list", "do"}, "Kinds": []string{"admin", "client", "agent", "kms"},
	}
	view := web.View{Template: "check", Title: "Can X do Y?", Data: data}
	if q.Name == "" || !r.Form.Has("verb") { // a link from a subject only fills in the name
		return view, nil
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
