package adminapi

import (
	"io"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// handleImportExport registers these admin routes under ca/authorities/NAME:
//
//	POST /import              ImportBegin -> pkitypes.Import
//	POST /import/ID/records   ImportRecords -> pkitypes.Import
//	POST /import/ID/finish    pkitypes.Portable -> pkitypes.Import
//	GET  /export?recipient=age1…   an encrypted export file
func (a *API) handleImportExport(mux *http.ServeMux) {
	path, m := admintypes.AdminPrefix+"ca/authorities/{name}", a.o.Authority.Mover()
	mux.HandleFunc("POST "+path+"/import", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.ImportBegin
		if readJSON(w, r, &b) {
			v, err := m.Begin(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), &b.Authority, b.Records)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("POST "+path+"/import/{id}/records", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.ImportRecords
		if readJSON(w, r, &b) {
			v, err := m.Add(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), r.PathValue("id"), b.From, b.Records)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("POST "+path+"/import/{id}/finish", func(w http.ResponseWriter, r *http.Request) {
		var b pkitypes.Portable
		if readJSON(w, r, &b) {
			v, err := m.Finish(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), r.PathValue("id"), &b)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("GET "+path+"/export", a.serveExport)
}

// serveExport streams an encrypted export of a CA. Like serveBackup, serveExport aborts the
// connection if an error occurs after the response has started.
func (a *API) serveExport(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	for name := range q {
		if name != "recipient" {
			writeFault(w, pkitypes.ErrBadRequest.WithHint("unknown parameter %q", name))
			return
		}
	}
	who, name := a.o.Principal(r.Context()), r.PathValue("name")
	out := &deadlineWriter{w: w, control: http.NewResponseController(w)}
	var file io.WriteCloser
	err := a.o.Authority.Mover().Export(r.Context(), who, name, func() (_ io.Writer, err error) {
		if file, err = a.o.Backups.BeginAuthority(r.Context(), who, name, q["recipient"], out); err != nil {
			return nil, err
		}
		return file, out.control.Flush() // start the response before the client times out
	})
	if err == nil {
		err = file.Close()
	}
	switch {
	case err == nil:
		a.o.Log.Info("exported an encrypted copy of a CA", "name", name, "by", who.String(), "remote-addr", r.RemoteAddr)
	case out.written == 0:
		writeFault(w, err)
	default:
		a.o.Log.Warn("failed to send a CA export; the client's copy is incomplete", "name", name, "remote-addr", r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler)
	}
}
