package adminapi

import (
	"cmp"
	"net/http"
	"strconv"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// handleCertificates registers these admin routes, none of which changes anything:
//
//	GET  ca/certificates?window=W&authority=NAME&search=X&unrenewed&from=NEXT&limit=N   pkitypes.CertificatePage
//	POST ca/certificates/find              FindCertificatesBody -> pkitypes.CertificatePage
//	GET  ca/authorities/NAME/certs/SERIAL  pkitypes.CertificateDetails
//	POST ca/authorities/NAME/revoke/try    TryRevokeBody -> pkitypes.RevocationPreview
//
// The dry run has its own path, so that an older member cannot mistake it for a revocation.
func (a *API) handleCertificates(mux *http.ServeMux) {
	own := a.o.Authority
	handle := func(method, path string, serve http.HandlerFunc) {
		mux.HandleFunc(method+" "+admintypes.AdminPrefix+path, func(w http.ResponseWriter, r *http.Request) {
			if err := own.MayRead(a.o.Principal(r.Context())); err != nil {
				writeFault(w, err)
				return
			}
			serve(w, r)
		})
	}
	handle("GET", "ca/certificates", func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		limit, err := strconv.Atoi(cmp.Or(q.Get("limit"), "100"))
		if err != nil {
			writeFault(w, pkitypes.ErrBadRequest.WithHint("the \"limit\" parameter must be a number"))
			return
		}
		page, err := own.Listing.Page(r.Context(), pkitypes.CertificateQuery{
			Window: cmp.Or(pkitypes.Window(q.Get("window")), pkitypes.WindowValid), Authority: q.Get("authority"), Search: q.Get("search"),
			Unrenewed: q.Has("unrenewed"), From: q.Get("from"), Limit: limit,
		})
		answerJSON(w, page, err)
	})
	handle("POST", "ca/certificates/find", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.FindCertificatesBody
		if readJSON(w, r, &b) {
			page, err := own.Listing.Find(r.Context(), b.Certificates)
			answerJSON(w, page, err)
		}
	})
	handle("GET", "ca/authorities/{name}/certs/{id}", func(w http.ResponseWriter, r *http.Request) {
		details, err := own.Listing.Details(r.Context(), pkitypes.CertificateName{Authority: r.PathValue("name"), Serial: r.PathValue("id")})
		answerJSON(w, details, err)
	})
	handle("POST", "ca/authorities/{name}/revoke/try", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.TryRevokeBody
		if readJSON(w, r, &b) {
			name := pkitypes.CertificateName{Authority: r.PathValue("name"), Serial: b.Serial}
			preview, err := own.Revoker.Preview(r.Context(), a.o.Principal(r.Context()), name, b.Reason)
			answerJSON(w, preview, err)
		}
	})
}
