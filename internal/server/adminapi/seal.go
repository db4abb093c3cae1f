package adminapi

import (
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// SealHandler serves the route admintypes.PathSeal with do. It checks no permission, so the caller
// must have authenticated the peer.
func SealHandler(do func(context.Context, admintypes.SealRequest) (admintypes.SealState, error)) http.Handler {
	mux := http.NewServeMux()
	serveSeal(mux, do)
	return mux
}

func serveSeal(mux *http.ServeMux, do func(context.Context, admintypes.SealRequest) (admintypes.SealState, error)) {
	mux.HandleFunc("POST "+admintypes.AdminPrefix+admintypes.PathSeal, func(w http.ResponseWriter, r *http.Request) {
		var req admintypes.SealRequest
		if readJSON(w, r, &req) {
			state, err := do(r.Context(), req)
			answerJSON(w, state, err)
		}
	})
}
