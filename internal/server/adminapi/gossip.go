package adminapi

import (
	"encoding/base64"
	"net/http"

	"holdfast.dev/holdfast/internal/base/fault"
)

// KeyAnswer is a gossip key in base64, which is a secret.
type KeyAnswer struct {
	Key string `json:"key"`
}

// GossipRotation is the answer to a new gossip key.
type GossipRotation struct {
	Agents int      `json:"agents"`           // that use the new key
	Away   []string `json:"away,omitempty"`   // agents that do not answer
	Former int      `json:"former,omitempty"` // keys that are kept for them
}

// ErrGossipIncomplete means that an agent that counts as alive did not confirm a key operation.
var ErrGossipIncomplete = fault.New(fault.Unavailable, "an agent did not confirm the change of the gossip key").
	WithHint("an agent that has just stopped counts as alive for some seconds; run the command again")

// serveGossipRotation replaces the gossip key, or with {"finish": true} removes the former ones.
func (a *API) serveGossipRotation(w http.ResponseWriter, r *http.Request) {
	var body struct {
		Finish bool `json:"finish"`
	}
	if !readJSON(w, r, &body) {
		return
	}
	err := a.o.Authority.Administer(a.o.Principal(r.Context()), "gossip key replace", "")
	var answer GossipRotation
	if err == nil {
		answer, err = a.o.RotateGossipKey(r.Context(), body.Finish)
	}
	answerJSON(w, answer, err)
}

// serveGossipKey returns the gossip key to an admin, who configures agents with it.
func (a *API) serveGossipKey(w http.ResponseWriter, r *http.Request) {
	who := a.o.Principal(r.Context())
	err := a.o.Authority.Administer(who, "gossip key read", "for agents")
	var key []byte
	if err == nil {
		key, err = a.o.Authority.SharedSecrets.GossipKey(r.Context())
	}
	answerJSON(w, KeyAnswer{Key: base64.StdEncoding.EncodeToString(key)}, err)
}
