package adminclient

import (
	"encoding/json"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Errors with which the fake members of the tests refuse a request.
var (
	errNoLeader         = fault.New(fault.Unavailable, "no leader")
	errPermissionDenied = fault.New(fault.Denied, "permission denied")
)

// writeFault refuses a request in the same way as a member.
func writeFault(w http.ResponseWriter, err error) {
	f := fault.From(err)
	writeJSON(w, f.Kind.HTTPStatus(), admintypes.Problem{Kind: uint8(f.Kind), Error: f.Reason, Hint: f.Hint})
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(body)
}
