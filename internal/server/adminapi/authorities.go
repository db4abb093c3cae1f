package adminapi

import (
	"context"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

// handleAuthorities registers these admin routes:
//
//	GET  ca/authorities                    {"authorities": [pkitypes.Info]}
//	POST ca/authorities                    CreateBody -> pkitypes.Info
//	GET  ca/authorities/NAME               pkitypes.Info
//	POST ca/authorities/NAME/accept        AcceptBody -> pkitypes.Info
//	POST ca/authorities/NAME/policy        PolicyBody -> pkitypes.Info
//	POST ca/authorities/NAME/policy/try    PolicyBody -> pkitypes.Trial: a dry run that reports what the policy would reject
//	POST ca/authorities/NAME/end           EndBody -> pkitypes.Info
//	POST ca/authorities/NAME/delta         pkitypes.DeltaSettings -> pkitypes.Info
//	POST ca/authorities/NAME/sign          SignBody -> SignAnswer; also open to clients with a grant
//	POST ca/authorities/NAME/revoke        RevokeBody -> RevokeAnswer
//	GET  ca/authorities/NAME/crl           the DER CRL, reissued first if due; NAME.delta selects the delta CRL
//	GET  ca/authorities/NAME/spiffe        the SPIFFE bundle
//	GET  ca/authorities/NAME/certs?from=SERIAL   pkitypes.IssuedPage
//	GET  ca/authorities/NAME/certs/search?from=SERIAL&within=30d&name=X&by=WHO   a filtered pkitypes.IssuedPage
func (a *API) handleAuthorities(mux *http.ServeMux) {
	base := admintypes.AdminPrefix + "ca/authorities"
	get := func(path string, f func(*http.Request) (any, error)) {
		mux.HandleFunc("GET "+base+path, func(w http.ResponseWriter, r *http.Request) {
			err := a.o.Authority.MayRead(a.o.Principal(r.Context()))
			var v any
			if err == nil {
				v, err = f(r)
			}
			answerJSON(w, v, err)
		})
	}
	get("", a.serveAll)
	get("/{name}", func(r *http.Request) (any, error) {
		n, err := a.o.Authority.Directory.Lookup(r.Context(), r.PathValue("name"))
		return a.info(r.Context(), n, err)
	})
	get("/{name}/spiffe", func(r *http.Request) (any, error) {
		return a.o.Authority.Describer.SPIFFEBundle(r.Context(), r.PathValue("name"))
	})
	get("/{name}/certs", func(r *http.Request) (any, error) {
		q := r.URL.Query()
		return a.o.Authority.Describer.Index(r.Context(), r.PathValue("name"), q.Get("from"), q.Has("pem"), authority.Search{})
	})
	get("/{name}/certs/search", func(r *http.Request) (any, error) { // a separate path, so that older members do not ignore the filter and return everything
		q := r.URL.Query()
		s := authority.Search{Name: q.Get("name"), By: q.Get("by")}
		if text := q.Get("within"); text != "" {
			var d certs.Duration
			if err := d.UnmarshalText([]byte(text)); err != nil || d <= 0 {
				return nil, pkitypes.ErrBadRequest.WithHint("the \"within\" parameter must be a duration such as 30d")
			}
			s.Before = a.o.Now().Add(time.Duration(d))
		}
		return a.o.Authority.Describer.Index(r.Context(), r.PathValue("name"), q.Get("from"), q.Has("pem"), s)
	})
	mux.HandleFunc("POST "+base, func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.CreateBody
		if readJSON(w, r, &b) {
			v, err := a.createFrom(r.Context(), b)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("POST "+base+"/{name}/accept", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.AcceptBody
		if !readJSON(w, r, &b) {
			return
		}
		chain, err := certs.ParseCertificates([]byte(b.Chain))
		if err != nil {
			writeFault(w, pkitypes.ErrBadRequest.WithHint("invalid certificate chain: %v", err))
			return
		}
		n, err := a.o.Authority.Lifecycle.Accept(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), chain)
		v, err := a.info(r.Context(), n, err)
		answerJSON(w, v, err)
	})
	a.handleChanges(mux, base)
	mux.HandleFunc("POST "+base+"/{name}/sign", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.SignBody
		if readJSON(w, r, &b) {
			v, err := a.signFrom(r.Context(), r.PathValue("name"), b)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("POST "+base+"/{name}/revoke", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.RevokeBody
		if readJSON(w, r, &b) {
			v, err := a.revokeFrom(r.Context(), r.PathValue("name"), b)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("GET "+base+"/{name}/crl", func(w http.ResponseWriter, r *http.Request) {
		err := a.o.Authority.MayRead(a.o.Principal(r.Context()))
		var list *authority.CRL
		if err == nil {
			list, err = a.o.Authority.CRLs.GetFresh(r.Context(), r.PathValue("name"))
		}
		if err != nil {
			writeFault(w, err)
			return
		}
		a.writeCRL(w, r, list, nil)
	})
}

// handleChanges registers the routes that modify a CA.
func (a *API) handleChanges(mux *http.ServeMux, base string) {
	mux.HandleFunc("POST "+base+"/{name}/policy", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.PolicyBody
		if readJSON(w, r, &b) {
			n, err := a.o.Authority.Lifecycle.ChangePolicy(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), b.Policy, b.Revision)
			v, err := a.info(r.Context(), n, err)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("POST "+base+"/{name}/policy/try", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.PolicyBody
		if err := a.o.Authority.MayRead(a.o.Principal(r.Context())); err != nil {
			writeFault(w, err)
			return
		}
		if readJSON(w, r, &b) {
			v, err := a.o.Authority.Lifecycle.TryPolicy(r.Context(), r.PathValue("name"), b.Policy, b.From)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("POST "+base+"/{name}/delta", func(w http.ResponseWriter, r *http.Request) {
		var b pkitypes.DeltaSettings
		if readJSON(w, r, &b) {
			n, err := a.o.Authority.CRLs.SetDelta(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), b)
			v, err := a.info(r.Context(), n, err)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("POST "+base+"/{name}/end", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.EndBody
		if readJSON(w, r, &b) {
			n, err := a.o.Authority.Lifecycle.Disable(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), b.Undo)
			v, err := a.info(r.Context(), n, err)
			answerJSON(w, v, err)
		}
	})
}

func (a *API) serveAll(r *http.Request) (any, error) {
	all, err := a.o.Authority.Directory.All(r.Context())
	if err != nil {
		return nil, err
	}
	var out struct {
		Authorities []pkitypes.Info `json:"authorities"`
	}
	for _, n := range all {
		if n.Mode == pkitypes.ModeRoot { // omitted because scripts expect every listed CA to be able to issue
			continue
		}
		i, err := a.o.Authority.Describer.Describe(r.Context(), n)
		if err != nil {
			return nil, err
		}
		out.Authorities = append(out.Authorities, *i)
	}
	return out, nil
}

// info returns the description of n. If err is not nil, it returns err instead.
func (a *API) info(ctx context.Context, n *authority.CA, err error) (*pkitypes.Info, error) {
	if err != nil {
		return nil, err
	}
	return a.o.Authority.Describer.Describe(ctx, n)
}

func (a *API) createFrom(ctx context.Context, b admintypes.CreateBody) (*pkitypes.Info, error) {
	r := authority.CreateRequest{
		Name: b.Name, Mode: b.Mode, KeyKind: b.Key, Life: time.Duration(b.Life), Policy: b.Policy, CRLURLs: b.CRLURLs, CRLLife: time.Duration(b.CRLLife),
		IssuerURLs: b.IssuerURLs, OCSPURLs: b.OCSPURLs, Names: b.Names,
	}
	var err error
	if b.Subject != "" {
		if r.Subject, err = certs.ParseDN(b.Subject); err != nil {
			return nil, err
		}
	}
	n, err := a.o.Authority.Lifecycle.Create(ctx, a.o.Principal(ctx), r)
	return a.info(ctx, n, err)
}

// signRequest converts b to a signing request for the named CA.
func signRequest(b admintypes.SignBody, name string) (r authority.SignRequest, err error) {
	r = authority.SignRequest{Authority: name, Profile: b.Profile, CSR: []byte(b.CSR), Life: time.Duration(b.Life)}
	if b.Subject != "" {
		if r.Subject, err = certs.ParseDN(b.Subject); err != nil {
			return r, err
		}
	}
	if len(b.Hosts) > 0 {
		r.Hosts = b.Hosts
	}
	return r, nil
}

func (a *API) signFrom(ctx context.Context, name string, b admintypes.SignBody) (*admintypes.SignAnswer, error) {
	r, err := signRequest(b, name)
	if err != nil {
		return nil, err
	}
	out, err := a.o.Authority.Signing.Sign(ctx, a.o.Principal(ctx), r)
	if err != nil {
		return nil, err
	}
	return a.signAnswer(ctx, out)
}

func (a *API) revokeFrom(ctx context.Context, name string, b admintypes.RevokeBody) (*admintypes.RevokeAnswer, error) {
	r := authority.RevokeRequest{Authority: name, Serial: b.Serial, CommonName: b.CommonName, Reason: b.Reason, Force: b.Force}
	if b.Certificate != "" {
		certificates, err := certs.ParseCertificates([]byte(b.Certificate))
		if err != nil {
			return nil, pkitypes.ErrBadRequest.WithHint("invalid certificate: %v", err)
		}
		r.Certificate = certificates[0]
	}
	done, err := a.o.Authority.Revoker.Revoke(ctx, a.o.Principal(ctx), r)
	if err != nil {
		return nil, err
	}
	if done == nil {
		done = []pkitypes.Revoked{}
	}
	return &admintypes.RevokeAnswer{Revoked: done}, nil
}
