package adminapi

import (
	"cmp"
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// handleRotation registers the admin routes for rotating the cluster CA (ca/rotation) and a named
// CA (ca/authorities/NAME/rotation):
//
//	GET    pkitypes.Rotation; with ?holders, also lists the holders that block the next step
//	POST   RotationBody -> pkitypes.Rotation
func (a *API) handleRotation(mux *http.ServeMux) {
	own := a.o.Authority
	for _, path := range []string{"ca/rotation", "ca/authorities/{name}/rotation"} {
		mux.HandleFunc("GET "+admintypes.AdminPrefix+path, func(w http.ResponseWriter, r *http.Request) {
			err := own.MayRead(a.o.Principal(r.Context()))
			var answer *pkitypes.Rotation
			describe := own.NamedRotation.RotationOf
			if r.URL.Query().Has("holders") {
				describe = own.NamedRotation.RotationHolders
			}
			if err == nil {
				answer, err = describe(r.Context(), cmp.Or(r.PathValue("name"), "root"))
			}
			if err == nil {
				err = own.Hosts.AddHosts(r.Context(), cmp.Or(r.PathValue("name"), "root"), answer)
			}
			answerJSON(w, answer, err)
		})
		mux.HandleFunc("POST "+admintypes.AdminPrefix+path, func(w http.ResponseWriter, r *http.Request) {
			var b admintypes.RotationBody
			if readJSON(w, r, &b) {
				answer, err := a.rotate(r.Context(), r.PathValue("name"), b)
				answerJSON(w, answer, err)
			}
		})
	}
}

func (a *API) rotate(ctx context.Context, name string, b admintypes.RotationBody) (*pkitypes.Rotation, error) {
	own, who := a.o.Authority, a.o.Principal(ctx)
	if name != "" {
		to, ok := map[string]pkitypes.Phase{"stage": pkitypes.Staged, "apply": pkitypes.Applied, "finish": pkitypes.Idle, "cancel": pkitypes.Idle}[b.Step]
		if !ok || b.KeepRoot {
			return nil, pkitypes.ErrBadRequest.WithHint("the step must be stage, apply, finish or cancel (got %q), and keepRoot applies only to the cluster CA", b.Step)
		}
		return own.NamedRotation.Rotate(ctx, who, pkitypes.RotationStep{Name: name, To: to, Cancel: b.Step == "cancel"})
	}
	switch b.Step {
	case "stage":
		return own.ClusterRotation.Stage(ctx, who, b.KeepRoot)
	case "apply":
		return own.ClusterRotation.Apply(ctx, who)
	case "finish":
		return own.ClusterRotation.Finish(ctx, who)
	case "cancel":
		return own.ClusterRotation.Cancel(ctx, who)
	}
	return nil, pkitypes.ErrBadRequest.WithHint("the step must be stage, apply, finish or cancel, not %q", b.Step)
}
