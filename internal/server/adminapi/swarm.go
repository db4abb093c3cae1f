package adminapi

import (
	"net/http"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

// SwarmBody is a step of a Docker swarm that moves to an authority, or away.
type SwarmBody struct {
	Way    authority.SwarmWay `json:"way"`
	Roots  string             `json:"roots,omitempty"`  // PEM: the swarm's present CA, for the way in
	Shared bool               `json:"shared,omitempty"` // away, although other swarms have the authority as their CA
}

// SwarmAnswer is the answer to a step.
type SwarmAnswer struct {
	More bool `json:"more,omitempty"` // the same step is to be sent again
}

// SwarmRoot is the certificate that a swarm gets as its root.
type SwarmRoot struct {
	Root string `json:"root"` // PEM
}

// handleSwarms serves, to admins:
//
//	GET  ca/authorities/NAME/swarm-root   SwarmRoot
//	POST ca/authorities/NAME/swarms/ID    SwarmBody -> SwarmAnswer
func (a *API) handleSwarms(mux *http.ServeMux) {
	own := a.o.Authority
	mux.HandleFunc("GET "+AdminPrefix+"ca/authorities/{name}/swarm-root", func(w http.ResponseWriter, r *http.Request) {
		root, err := own.Swarms.SwarmRoot(r.Context(), a.o.Principal(r.Context()), r.PathValue("name"))
		if err != nil {
			writeFault(w, err)
			return
		}
		answerJSON(w, SwarmRoot{string(certs.EncodeCertificates(root))}, nil)
	})
	mux.HandleFunc("POST "+AdminPrefix+"ca/authorities/{name}/swarms/{id}", func(w http.ResponseWriter, r *http.Request) {
		var b SwarmBody
		if !readJSON(w, r, &b) {
			return
		}
		s := authority.SwarmStep{Authority: r.PathValue("name"), Swarm: r.PathValue("id"), Way: b.Way, Shared: b.Shared}
		var err error
		if b.Roots != "" {
			if s.Roots, err = certs.ParseCertificates([]byte(b.Roots)); err != nil {
				writeFault(w, authority.ErrBadRequest.WithHint("the swarm's root: %v", err))
				return
			}
		}
		more, err := own.Swarms.MoveSwarm(r.Context(), a.o.Principal(r.Context()), s)
		answerJSON(w, SwarmAnswer{more}, err)
	})
}
