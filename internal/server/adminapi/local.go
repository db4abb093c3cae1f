package adminapi

import (
	"context"
	"net/http"
	"strings"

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

// WithHost adds the routes that only an admin socket serves to next.
func WithHost(h Host, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who := authn.PrincipalFromContext(r.Context())
		credential := r.URL.Path == admintypes.AdminPrefix+admintypes.PathHostCredential
		switch {
		case r.Method != http.MethodPost || !credential && r.URL.Path != admintypes.AdminPrefix+admintypes.PathRemoveKey:
			next.ServeHTTP(w, r)
		case !authn.IsLocalAdmin(who):
			writeFault(w, errNotLocal.WithHint("run the command on the member's host, as root or as the member's user"))
		case credential:
			answer, err := h.Credential(r.Context(), who)
			answerJSON(w, answer, err)
		default:
			answer, err := h.RemoveKeys(r.Context(), who)
			answerJSON(w, answer, err)
		}
	})
}

// SealOnly serves seal on the routes of `holdfast seal`, and rejects all other requests with hint.
func SealOnly(seal http.Handler, hint string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != admintypes.AdminPrefix+admintypes.PathSeal && !strings.HasPrefix(r.URL.Path, admintypes.AdminPrefix+pathRecovery+"/") {
			writeFault(w, admintypes.ErrSealOnly.WithHint("%s", hint))
			return
		}
		seal.ServeHTTP(w, r)
	})
}
