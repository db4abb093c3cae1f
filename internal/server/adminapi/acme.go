package adminapi

import (
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/security/certs"
)

// handleACME registers these routes under ca/authorities/NAME:
//
//	GET  /acme       -> ACMEAnswer
//	POST /acme       acme.Settings -> ACMEAnswer
//	POST /acme/keys  -> acme.ExternalKey, which is a secret
func (a *API) handleACME(mux *http.ServeMux) {
	base := admintypes.AdminPrefix + "ca/authorities/{name}/acme"
	handle := func(method, path string, f func(ctx context.Context, s *acme.Server, r *http.Request) (any, error)) {
		mux.HandleFunc(method+" "+base+path, func(w http.ResponseWriter, r *http.Request) {
			if a.o.ACME == nil {
				writeFault(w, pkitypes.ErrNoAuthority)
				return
			}
			v, err := f(r.Context(), a.o.ACME, r)
			answerJSON(w, v, err)
		})
	}
	handle(http.MethodGet, "", a.acmeSettings)
	mux.HandleFunc("POST "+base, func(w http.ResponseWriter, r *http.Request) {
		var to pkitypes.ACMESettings
		if !readJSON(w, r, &to) {
			return
		}
		err := error(pkitypes.ErrNoAuthority)
		if a.o.ACME != nil {
			err = a.o.ACME.Change(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), to)
		}
		if err != nil {
			writeFault(w, err)
			return
		}
		v, err := a.acmeSettings(r.Context(), a.o.ACME, r)
		answerJSON(w, v, err)
	})
	handle(http.MethodPost, "/keys", func(ctx context.Context, s *acme.Server, r *http.Request) (any, error) {
		return s.NewExternalKey(ctx, a.o.Principal(ctx), r.PathValue("name"))
	})
}

func (a *API) acmeSettings(ctx context.Context, s *acme.Server, r *http.Request) (any, error) {
	name := r.PathValue("name")
	now, err := s.Settings(ctx, a.o.Principal(ctx), name)
	if err != nil {
		return nil, err
	}
	out := &pkitypes.ACMEAnswer{ACMESettings: *now, Roots: string(certs.EncodeCertificates(a.o.Authority.ClusterIssuers.PublicRoots()...))}
	if now.On {
		for _, member := range a.o.Authority.Describer.Members() {
			out.Directories = append(out.Directories, "https://"+member+acme.Prefix+name+"/directory")
		}
	}
	return out, nil
}
