package adminapi

import (
	"cmp"
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/pki/authority"
)

// RotationBody is a step of replacing the cluster's own authority.
type RotationBody struct {
	Step     string `json:"step"` // stage, apply, finish or cancel
	KeepRoot bool   `json:"keepRoot,omitempty"`
}

// handleRotation serves, to admins, for the cluster's own authority (ca/rotation) and for one of a name (ca/authorities/NAME/rotation):
//
//	GET    authority.Rotation; with ?holders it names who stands in the way of the next step
//	POST   RotationBody -> authority.Rotation
func (a *API) handleRotation(mux *http.ServeMux) {
	own := a.o.Authority
	for _, path := range []string{"ca/rotation", "ca/authorities/{name}/rotation"} {
		mux.HandleFunc("GET "+AdminPrefix+path, func(w http.ResponseWriter, r *http.Request) {
			err := own.MayRead(a.o.Principal(r.Context()))
			var answer *authority.Rotation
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
		mux.HandleFunc("POST "+AdminPrefix+path, func(w http.ResponseWriter, r *http.Request) {
			var b RotationBody
			if readJSON(w, r, &b) {
				answer, err := a.rotate(r.Context(), r.PathValue("name"), b)
				answerJSON(w, answer, err)
			}
		})
	}
}

func (a *API) rotate(ctx context.Context, name string, b RotationBody) (*authority.Rotation, error) {
	own, who := a.o.Authority, a.o.Principal(ctx)
	if name != "" {
		to, ok := map[string]authority.Phase{"stage": authority.Staged, "apply": authority.Applied, "finish": authority.Idle, "cancel": authority.Idle}[b.Step]
		if !ok || b.KeepRoot {
			return nil, authority.ErrBadRequest.WithHint("the step is stage, apply, finish or cancel, not %q; keepRoot is for the cluster's own authority", b.Step)
		}
		return own.NamedRotation.Replace(ctx, who, authority.ReplaceStep{Name: name, To: to, Cancel: b.Step == "cancel"})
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
	return nil, authority.ErrBadRequest.WithHint("the step is stage, apply, finish or cancel, not %q", b.Step)
}
