package consulagent

import (
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/store/core"
)

// adminHandler serves Holdfast's admin API. Without ACLs, any client that can reach the admin API
// has full access, as with Consul's API. With ACLs, the request's token determines the permissions.
func (a *Agent) adminHandler() http.Handler {
	listPolicy := func() bool { return a.withListPolicy(core.LookupRequest{}).ListPolicy }
	return adminapi.Identified(a.identifyAdmin, func(principal func(context.Context) policy.Principal) http.Handler {
		return adminapi.ConsulHandler(principal, a.ownCore, a.ownBackups, a.ownRecord, listPolicy, a.log)
	})
}

// identifyAdmin resolves the token of a request to the admin API.
func (a *Agent) identifyAdmin(r *http.Request) (policy.Principal, error) {
	if err := a.awaitPolicy(r.Context()); err != nil {
		return policy.Principal{}, err
	}
	secret := consultypes.TokenOf(r.Header)
	if secret == "" {
		secret = a.acl.tokens.Get(agenttoken.Default)
	}
	who := a.acl.tokens.Present(authn.PrincipalFromContext(r.Context()), secret)
	n := a.member.Load()
	if n == nil {
		return who, nil // the unresolved token has no permissions, and the handler explains that there is no member
	}
	return a.resolved(r.Context(), n, who, true)
}

// ownCore returns the core of this server's member. A client agent has none.
func (a *Agent) ownCore() (*core.Core, error) {
	if n := a.member.Load(); n != nil {
		return n.Core, nil
	}
	return nil, ErrNoCluster.WithHint("send the request to a server; client agents have no state")
}

// ownBackups returns the backup service of this server's member. A client agent has none.
func (a *Agent) ownBackups() (*backup.Service, error) {
	if n := a.member.Load(); n != nil {
		return n.Backups, nil
	}
	return nil, ErrNoCluster.WithHint("send the request to a server; client agents have no state")
}

// outlets implements aclapi.Options.Outlets.
func (a *Agent) outlets(ctx context.Context) ([]pkitypes.Credential, error) {
	backups, err := a.ownBackups()
	if err != nil {
		return nil, err
	}
	return backups.Outlets(ctx)
}

// ownRecord returns the core and the audit log of this server's member. A client agent has no core
// and no audit log.
func (a *Agent) ownRecord() (*core.Core, *audit.Record, error) {
	if n := a.member.Load(); n != nil {
		return n.Core, n.Record, nil
	}
	return nil, nil, ErrNoCluster.WithHint("send the request to a server; client agents have no audit log")
}

// snapshotStore returns the component of this server's member that saves and restores Consul
// snapshots.
func (a *Agent) snapshotStore() (consulapi.Store, error) {
	c, err := a.ownCore()
	if err != nil {
		return nil, err
	}
	return readyStore{c.Copies, a}, nil
}
