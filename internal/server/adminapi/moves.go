package adminapi

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"holdfast.dev/holdfast/internal/pki/authority"
)

// The bodies of the steps of an import.
type (
	importBegin struct {
		Authority authority.Portable `json:"authority"`
		Records   int64              `json:"records"`
	}
	importRecords struct {
		From    int64                      `json:"from"`
		Records []authority.PortableRecord `json:"records"`
	}
)

// handleMoves serves, to admins, below ca/authorities/NAME:
//
//	POST /import              importBegin -> authority.Import
//	POST /import/ID/records   importRecords -> authority.Import
//	POST /import/ID/finish    authority.Portable -> authority.Import
//	GET  /export?recipient=age1…   an encrypted copy, as a file
func (a *API) handleMoves(mux *http.ServeMux) {
	path, m := AdminPrefix+"ca/authorities/{name}", a.o.Authority.Mover()
	mux.HandleFunc("POST "+path+"/import", func(w http.ResponseWriter, r *http.Request) {
		var b importBegin
		if readJSON(w, r, &b) {
			v, err := m.Begin(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), &b.Authority, b.Records)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("POST "+path+"/import/{id}/records", func(w http.ResponseWriter, r *http.Request) {
		var b importRecords
		if readJSON(w, r, &b) {
			v, err := m.Add(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"), r.PathValue("id"), b.From, b.Records)
			answerJSON(w, v, err)
		}
	})
	mux.HandleFunc("POST "+path+"/import/{id}/finish", func(w http.ResponseWriter, r *http.Request) {
		var b authority.Portable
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
			writeFault(w, authority.ErrBadRequest.WithHint("there is no parameter %q", name))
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

// Import sends an authority with its records. each calls its argument with every one of them, count in all.
func (c *Client) Import(ctx context.Context, name string, p authority.Portable, count int64, each func(func(authority.PortableRecord) error) error) (*authority.Import, error) {
	for _, e := range c.o.Endpoints {
		if !strings.HasPrefix(e, "https://") && !strings.HasPrefix(e, "unix://") {
			return nil, endpointError{fmt.Errorf("endpoint %s: the key of an authority is not sent in plain text; use https://", e)}
		}
	}
	path, state := "ca/authorities/"+url.PathEscape(name)+"/import", new(authority.Import)
	if err := c.Call(ctx, path, importBegin{p, count}, state); err != nil {
		return nil, err
	}
	path += "/" + url.PathEscape(state.ID)
	var batch []authority.PortableRecord
	size := 0
	send := func() error {
		err := c.Call(ctx, path+"/records", importRecords{state.Done, batch}, state)
		batch, size = batch[:0], 0
		return err
	}
	err := each(func(r authority.PortableRecord) error {
		text, err := json.Marshal(r)
		if batch, size = append(batch, r), size+len(text); err != nil || len(batch) < authority.MaxBatch && size < maxBody/2 {
			return err
		}
		return send()
	})
	if err == nil && len(batch) > 0 {
		err = send()
	}
	if err == nil {
		err = c.Call(ctx, path+"/finish", p, state)
	}
	return state, err
}
