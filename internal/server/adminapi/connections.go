package adminapi

import (
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

// Connected tells which certificates are in use at the members' ports.
type Connected struct {
	// Certificates has their connections by authority and serial number. Members tell each other the digest of the issuer's key for the authority.
	Certificates map[string]map[string][]authority.Connections `json:"certificates"`
	// Missing are the members that have not told theirs, each with the reason.
	Missing map[string]string `json:"missing,omitempty"`
}

func (a *API) serveConnected(w http.ResponseWriter, r *http.Request) {
	answer, err := a.connected(r.Context())
	answerJSON(w, answer, err)
}

func (a *API) connected(ctx context.Context) (*Connected, error) {
	if err := a.o.Authority.MayRead(a.o.Principal(ctx)); err != nil {
		return nil, err
	}
	all, err := a.o.Authority.Directory.AllApplied(ctx)
	if err != nil {
		return nil, err
	}
	byKey, err := a.o.Connected(ctx)
	if err != nil {
		return nil, err
	}
	byName := &Connected{Certificates: map[string]map[string][]authority.Connections{}, Missing: byKey.Missing}
	for _, n := range all {
		if n.Certificate() == nil {
			continue
		}
		if serials := byKey.Certificates[certs.KeyDigest(n.Certificate())]; serials != nil {
			byName.Certificates[n.Name] = serials
		}
	}
	return byName, nil
}
