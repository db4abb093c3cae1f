package adminapi

import (
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/est"
)

// ESTAnswer says how an authority serves EST.
type ESTAnswer struct {
	authority.ESTSettings
	Addresses []string `json:"addresses,omitempty"` // one for each member
}

// handleEST serves, below ca/authorities/NAME:
//
//	GET  /est   -> ESTAnswer
//	POST /est   authority.ESTSettings -> ESTAnswer
func (a *API) handleEST(mux *http.ServeMux) {
	path := AdminPrefix + "ca/authorities/{name}/est"
	mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
		var v *ESTAnswer
		err := a.o.Authority.MayRead(a.o.Principal(r.Context()))
		if err == nil {
			v, err = a.estSettings(r.Context(), r.PathValue("name"))
		}
		answerJSON(w, v, err)
	})
	mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
		var to authority.ESTSettings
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

func (a *API) estSettings(ctx context.Context, name string) (*ESTAnswer, error) {
	if _, err := a.o.Authority.Directory.Lookup(ctx, name); err != nil {
		return nil, err
	}
	now, err := a.o.Authority.EST.EST(ctx, name)
	if err != nil {
		return nil, err
	}
	out := &ESTAnswer{ESTSettings: now}
	if now.On {
		for _, member := range a.o.Authority.Describer.Members() {
			out.Addresses = append(out.Addresses, "https://"+member+est.Prefix+name)
		}
	}
	return out, nil
}
