package adminapi

import (
	"io"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// handleMoves serves, to admins, below ca/authorities/NAME:
//
//	POST /import              importBegin -> pkitypes.Import
//	POST /import/ID/records   importRecords -> pkitypes.Import
//	POST /import/ID/finish    pkitypes.Portable -> pkitypes.Import
//	GET  /export?recipient=age1…   an encrypted copy, as a file
func (a *API) handleMoves(mux *http.ServeMux) {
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

// serveExport writes the copy of an authority. After an error in the middle it cuts the connection, as serveBackup does.
func (a *API) serveExport(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	for name := range q {
		if name != "recipient" {
			writeFault(w, pkitypes.ErrBadRequest.WithHint("there is no parameter %q", name))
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
		return file, out.control.Flush() // the client waits only seconds for the answer to begin
	})
	if err == nil {
		err = file.Close()
	}
	switch {
	case err == nil:
		a.o.Log.Info("wrote an encrypted copy of an authority", "name", name, "by", who.String(), "remote-addr", r.RemoteAddr)
	case out.written == 0:
		writeFault(w, err)
	default:
		a.o.Log.Warn("the copy of an authority is incomplete: sending it failed", "name", name, "remote-addr", r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler)
	}
}
