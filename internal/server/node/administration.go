package node

import (
	"context"
	"net/http"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/store/core"
)

// callerKey is the context key for the etcd user of an admin API request.
type callerKey struct{}

// callerOf returns the principal of an admin API request.
func callerOf(ctx context.Context) policy.Principal {
	if who, ok := ctx.Value(callerKey{}).(policy.Principal); ok {
		return who
	}
	return authn.PrincipalFromContext(ctx)
}

// withUsers identifies etcd users the same way as the etcd API: by auth token or by the common name
// of the client certificate. A caller with an invalid token has no permissions.
func withUsers(c *core.Core, admin http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, err := c.Logins.Identify(authn.PrincipalFromContext(r.Context()), strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
		if err != nil {
			who = policy.Principal{}
		}
		admin.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, who)))
	})
}

// keyService serves /holdfast/v1/kms/ and /holdfast/v1/encryption/.
func (n *Node) keyService() http.Handler {
	return adminapi.NewKeyAPI(adminapi.KeyOptions{Keys: n.Health.KMSKeys, Core: n.Core, Principal: authn.PrincipalFromContext}).Handler()
}

// withKeys adds the key service to the admin API handler.
func withKeys(keys, admin http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, admintypes.KeyPrefix) || strings.HasPrefix(r.URL.Path, admintypes.EncryptionPrefix) {
			keys.ServeHTTP(w, r)
			return
		}
		admin.ServeHTTP(w, r)
	})
}
