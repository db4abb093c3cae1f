package adminapi

import (
	"crypto/x509"
	"net/http"
	"strconv"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/certlog"
)

// handleLog registers the admin routes of the certificate log. SIZE is the size of the client's
// checkpoint.
//
//	GET  ca/log/head?size=SIZE             certlog.Head
//	GET  ca/log/entries?size=SIZE&from=N   entriesAnswer
//	POST ca/log/find?size=SIZE             findBody -> certlog.Entry
func (a *API) handleLog(mux *http.ServeMux) {
	handle := func(method, path string, serve func(http.ResponseWriter, *http.Request, *certlog.Log, int64)) {
		mux.HandleFunc(method+" "+admintypes.AdminPrefix+"ca/log/"+path, func(w http.ResponseWriter, r *http.Request) {
			log, err := a.o.Authority.CertificateLog.CertificateLog(a.o.Principal(r.Context()))
			if err != nil {
				writeFault(w, err)
			} else if size, ok := queryCount(w, r, "size"); ok {
				serve(w, r, log, size)
			}
		})
	}
	handle("GET", "head", func(w http.ResponseWriter, r *http.Request, log *certlog.Log, size int64) {
		head, err := log.Head(r.Context(), size)
		answerJSON(w, head, err)
	})
	handle("GET", "entries", func(w http.ResponseWriter, r *http.Request, log *certlog.Log, size int64) {
		if from, ok := queryCount(w, r, "from"); ok {
			entries, err := log.Entries(r.Context(), size, from)
			answerJSON(w, pkitypes.LogEntries{Entries: entries}, err)
		}
	})
	handle("POST", "find", func(w http.ResponseWriter, r *http.Request, log *certlog.Log, size int64) {
		var b pkitypes.LogFind
		if !readJSON(w, r, &b) {
			return
		}
		cert, err := x509.ParseCertificate(b.Certificate)
		if err != nil {
			writeFault(w, pkitypes.ErrBadRequest.WithHint("invalid certificate: %v", err))
			return
		}
		entry, err := log.Find(r.Context(), size, cert.SerialNumber.Text(16), cert.Raw)
		answerJSON(w, entry, err)
	})
}

// queryCount parses the named query parameter as a count. If the parameter is invalid, queryCount
// writes an error response and returns false.
func queryCount(w http.ResponseWriter, r *http.Request, name string) (int64, bool) {
	n, err := strconv.ParseUint(r.URL.Query().Get(name), 10, 63)
	if err != nil {
		writeFault(w, pkitypes.ErrBadRequest.WithHint("the query parameter %s must be a number of entries", name))
	}
	return int64(n), err == nil
}
