package adminapi

import (
	"context"
	"log/slog"
	"net/http"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Host manages the admin credentials on a member's host.
type Host interface {
	Credential(context.Context, policy.Principal) (*admintypes.HostCredential, error)
	RemoveKeys(context.Context, policy.Principal) (*admintypes.KeyRemoval, error)
}

var errNotLocal = fault.New(fault.Denied, "this request is accepted only on the member's admin socket")

// WithHost adds the routes of api.HostSocket to next.
func WithHost(h Host, next http.Handler) http.Handler {
	m := newMux(api.HostSocket, nil)
	m.identify = func(r *http.Request) (policy.Principal, error) {
		who := authn.PrincipalFromContext(r.Context())
		if !authn.IsLocalAdmin(who) {
			return who, errNotLocal.WithHint("run the command on the member's host, as root or as the member's user")
		}
		return who, nil
	}
	serve(m, api.HostCredential, func(c *call, _ api.None) (admintypes.HostCredential, error) {
		return deref(h.Credential(c.ctx, c.who))
	})
	serve(m, api.RemoveHostKeys, func(c *call, _ api.None) (admintypes.KeyRemoval, error) {
		return deref(h.RemoveKeys(c.ctx, c.who))
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, pattern := m.Handler(r); pattern == "" { // m would clean paths that may contain KV keys
			next.ServeHTTP(w, r)
			return
		}
		m.ServeHTTP(w, r)
	})
}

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

// SealHandler serves the routes of api.SealSocket with do and k, and rejects all other requests with
// hint. It checks no permission, so the caller must have authenticated the peer.
func SealHandler(hint string, do func(context.Context, admintypes.SealRequest) (admintypes.SealState, error), k LocalKeyring) http.Handler {
	m := newMux(api.SealSocket, &Options{Principal: k.Principal})
	serve(m, api.Seal, func(c *call, b admintypes.SealRequest) (admintypes.SealState, error) {
		return do(c.ctx, b)
	})
	codes := &keyringCodes{ring: k.Dir, owner: k.Dir.Root(), log: k.Log, allows: func(policy.Principal) bool { return true }, administer: k.Record}
	serveCodeSteps(m, api.KeyringCode, func(*call, admintypes.CodeStep) codeKeeper { return codes })
	m.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		writeFault(w, admintypes.ErrSealOnly.WithHint("%s", hint))
	})
	return m
}
