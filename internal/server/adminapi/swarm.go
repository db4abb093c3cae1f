package adminapi

import (
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// handleSwarms registers these admin routes:
//
//	GET  ca/authorities/NAME/swarm-root   SwarmRoot
//	POST ca/authorities/NAME/swarms/ID    SwarmBody -> SwarmAnswer
func (a *API) handleSwarms(mux *http.ServeMux) {
	own := a.o.Authority
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"ca/authorities/{name}/swarm-root", func(w http.ResponseWriter, r *http.Request) {
		root, err := own.Swarms.SwarmRoot(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"))
		if err != nil {
			writeFault(w, err)
			return
		}
		answerJSON(w, admintypes.SwarmRoot{Root: string(certs.EncodeCertificates(root))}, nil)
	})
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"ca/authorities/{name}/swarms/{id}", func(w http.ResponseWriter, r *http.Request) {
		var b admintypes.SwarmBody
		if !readJSON(w, r, &b) {
			return
		}
		s := pkitypes.SwarmStep{Authority: r.PathValue("name"), Swarm: r.PathValue("id"), Way: b.Way, Shared: b.Shared}
		var err error
		if b.Roots != "" {
			if s.Roots, err = certs.ParseCertificates([]byte(b.Roots)); err != nil {
				writeFault(w, pkitypes.ErrBadRequest.WithHint("invalid swarm root certificate: %v", err))
				return
			}
		}
		more, err := own.Swarms.MoveSwarm(r.Context(), a.o.Principal(r.Context()), s)
		answerJSON(w, admintypes.SwarmAnswer{More: more}, err)
	})
}
