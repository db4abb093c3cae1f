package adminapi

import (
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

func (a *API) serveConnected(w http.ResponseWriter, r *http.Request) {
	answer, err := a.connected(r.Context())
	answerJSON(w, answer, err)
}

func (a *API) connected(ctx context.Context) (*admintypes.Connected, error) {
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
	byName := &admintypes.Connected{Certificates: map[string]map[string][]pkitypes.Connections{}, Missing: byKey.Missing}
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
