package adminapi

import (
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/est"
)

// handleEST registers these routes under ca/authorities/NAME:
//
//	GET  /est   -> ESTAnswer
//	POST /est   pkitypes.ESTSettings -> ESTAnswer
func (a *API) handleEST(mux *http.ServeMux) {
	path := admintypes.AdminPrefix + "ca/authorities/{name}/est"
	mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
		var v *admintypes.ESTAnswer
		err := a.o.Authority.MayRead(a.o.Principal(r.Context()))
		if err == nil {
			v, err = a.estSettings(r.Context(), r.PathValue("name"))
		}
		answerJSON(w, v, err)
	})
	mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var to pkitypes.ESTSettings
		if !readJSON(w, r, &to) {
			return
		}
		if err := a.o.Authority.EST.ChangeEST(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), to); err != nil {
			writeFault(w, err)
			return
		}
		v, err := a.estSettings(r.Context(), r.PathValue("name"))
		answerJSON(w, v, err)
	})
}

func (a *API) estSettings(ctx context.Context, name string) (*admintypes.ESTAnswer, error) {
	if _, err := a.o.Authority.Directory.Lookup(ctx, name); err != nil {
		return nil, err
	}
	now, err := a.o.Authority.EST.EST(ctx, name)
	if err != nil {
		return nil, err
	}
	out := &admintypes.ESTAnswer{ESTSettings: now}
	if now.On {
		for _, member := range a.o.Authority.Describer.Members() {
			out.Addresses = append(out.Addresses, "https://"+member+est.Prefix+name)
		}
	}
	return out, nil
}
