package adminapi

import (
	"encoding/json"
	"net/http"
	"strconv"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

func (a *API) serveJoinCluster(w http.ResponseWriter, r *http.Request) {
	var req admintypes.JoinClusterRequest
	if !readJSON(w, r, &req) {
		return
	}
	err := a.o.Join(r.Context(), a.o.Principal(r.Context()), req.Token, func(answer admintypes.JoinedAnswer) {
		data, err := json.Marshal(answer)
		if err != nil {
			writeFault(w, err)
			return
		}
		// The member is about to close its connections, so send the complete response now.
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Length", strconv.Itoa(len(data)))
		w.Write(data)
		if err := http.NewResponseController(w).Flush(); err != nil {
			a.o.Log.Warn("failed to send the join response", "error", err)
		}
	})
	if err != nil {
		writeFault(w, err)
	}
}
