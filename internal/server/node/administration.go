package node

import (
	"context"
	"net/http"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/store/core"
)

// adminHandler returns the admin API handler for the client port.
func (n *Node) adminHandler() http.Handler {
	admin := n.admin.AdminHandler()
	if n.config.Mode == config.ModeEtcd {
		admin = withUsers(n.core, admin)
	}
	if n.config.Mode == config.ModeServer {
		admin = n.withConsul(admin)
	}
	return withKeys(n.keyService(), admin)
}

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
	return adminapi.NewKeyAPI(adminapi.KeyOptions{Keys: n.self.kmsKeys, Core: n.core, Principal: authn.PrincipalFromContext}).Handler()
}

// kmsCertificates issues certificates for KMS plugins.
type kmsCertificates struct {
	authority *authority.Authority
	core      *core.Core
	config    *config.Config
	member    uint64
}

// issue issues a certificate with the role kms.
func (k kmsCertificates) issue(ctx context.Context, who policy.Principal, r pkitypes.EnrolRequest) (pkitypes.EnrolResponse, error) {
	csr, err := certs.ParseRequest(r.CSR)
	if err != nil {
		return pkitypes.EnrolResponse{}, pkitypes.ErrBadRequest.WithHint("%v", err)
	}
	chain, err := k.authority.MemberCertificates.Issue(ctx, who, certs.Request{Profile: certs.KMSProfile, CommonName: r.Name, Key: csr.PublicKey})
	if err != nil {
		return pkitypes.EnrolResponse{}, err
	}
	roots := k.authority.ClusterIssuers.Roots()
	answer := pkitypes.EnrolResponse{Chain: bootstrap.DER(chain), Root: roots[0].Raw, Others: bootstrap.DER(roots[1:])}
	if answer.Endpoints, err = clientEndpoints(ctx, k.core, k.config, k.member); err != nil {
		return pkitypes.EnrolResponse{}, err
	}
	issuer, err := k.authority.Directory.Lookup(ctx, authority.Roles()[policy.RoleKMS])
	if err == nil {
		answer.Renew = k.authority.Describer.Origin(issuer)
	}
	return answer, err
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
