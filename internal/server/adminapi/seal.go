package adminapi

import (
	"context"
	"log/slog"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// LocalKeyring is the keyring behind an admin socket that serves only `holdfast seal`.
type LocalKeyring struct {
	Dir interface {
		keyring
		Root() string
	}
	Log       *slog.Logger
	Principal func(context.Context) policy.Principal
	// Record writes a step to the audit log, if the process has an audit log.
	Record func(who policy.Principal, action string) error
}

// pathRecovery is the prefix of the routes that create a recovery code for the keyring.
const pathRecovery = "recovery"

// SealHandler serves the route admintypes.PathSeal with do, and the routes that create a recovery
// code for k. It checks no permission, so the caller must have authenticated the peer.
func SealHandler(do func(context.Context, admintypes.SealRequest) (admintypes.SealState, error), k LocalKeyring) http.Handler {
	mux := http.NewServeMux()
	serveSeal(mux, do)
	codes := &keyringCodes{ring: k.Dir, owner: k.Dir.Root(), log: k.Log, allows: func(policy.Principal) bool { return true }, administer: k.Record}
	serveCodeSteps(mux, pathRecovery, k.Principal, func() (codeKeeper, error) { return codes, nil })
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

var errKeysLocal = fault.New(fault.Unsupported, "in this mode, keys are managed on the member's host").
	WithHint("start the member with --admin-socket PATH and pass --endpoints unix://PATH, or stop the member and pass --data-dir DIR")

// seal performs the request of an admin.
func (a *API) seal(ctx context.Context, r admintypes.SealRequest) (admintypes.SealState, error) {
	if a.o.Seal == nil {
		return admintypes.SealState{}, errKeysLocal
	}
	who := a.o.Principal(ctx)
	if err := a.o.Core.Require(who, policy.KeyRotate, "seal"); err != nil {
		return admintypes.SealState{}, err
	}
	return a.o.Seal(ctx, who, r)
}
