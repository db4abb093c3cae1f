package adminapi

import (
	"encoding/base64"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

// serveGossipRotation rotates the gossip key. With {"finish": true}, the handler removes the
// previous keys instead.
func (a *API) serveGossipRotation(w http.ResponseWriter, r *http.Request) {
	var body struct {
		Finish bool `json:"finish"`
	}
	if !readJSON(w, r, &body) {
		return
	}
	err := a.o.Authority.Administer(a.o.Principal(r.Context()), policy.KeyRotate, "gossip key replace", "")
	var answer admintypes.GossipRotation
	if err == nil {
		answer, err = a.o.RotateGossipKey(r.Context(), body.Finish)
	}
	answerJSON(w, answer, err)
}

// serveGossipKey returns the gossip key to an admin, for use in agent configurations.
func (a *API) serveGossipKey(w http.ResponseWriter, r *http.Request) {
	who := a.o.Principal(r.Context())
	err := a.o.Authority.Administer(who, policy.KeyRotate, "gossip key read", "for agents")
	var key []byte
	if err == nil {
		key, err = a.o.GossipKey(r.Context())
	}
	answerJSON(w, admintypes.KeyAnswer{Key: base64.StdEncoding.EncodeToString(key)}, err)
}
