package consulagent

import (
	"cmp"
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/subjects"
	"holdfast.dev/holdfast/internal/store/core"
)

// adminHandler serves Holdfast's admin API. Without ACLs, any client that can reach the admin API
// has full access, as with Consul's API. With ACLs, the request's token determines the permissions.
func (a *Agent) adminHandler() http.Handler {
	return adminapi.ConsulHandler(a.identifyAdmin, a.adminOptions)
}

// identifyAdmin resolves the token of a request to the admin API.
func (a *Agent) identifyAdmin(r *http.Request) (policy.Principal, error) {
	if err := a.awaitPolicy(r.Context()); err != nil {
		return policy.Principal{}, err
	}
	secret := cmp.Or(consultypes.TokenOf(r.Header), a.acl.tokens.Get(agenttoken.Default))
	who := a.acl.tokens.Present(authn.PrincipalFromContext(r.Context()), secret)
	n := a.member.Load()
	if n == nil {
		return who, nil // the unresolved token has no permissions, and the handler explains that there is no member
	}
	return a.resolved(r.Context(), n, who, true)
}

var errNotJoined = ErrNoCluster.WithHint("send the request to another server; the log of this server shows what it is waiting for")

var errNoState = ErrNoCluster.WithHint("send the request to a server; client agents have no state")

// ownCore returns the core of this server's member. A client agent has none.
func (a *Agent) ownCore() (*core.Core, error) {
	if n := a.member.Load(); n != nil {
		return n.Core, nil
	}
	return nil, errNoState
}

// exportTargets implements aclapi.Options.ExportTargets.
func (a *Agent) exportTargets(ctx context.Context) ([]pkitypes.Credential, error) {
	if n := a.member.Load(); n != nil {
		return n.Backups.ExportTargets(ctx)
	}
	return nil, errNoState
}

// adminOptions returns the components of this server's member. A client agent has none.
func (a *Agent) adminOptions(route *api.Spec) (*adminapi.Options, error) {
	if route == api.Status.Spec && !a.config.Consul.Server {
		return nil, admintypes.ErrClientAgent
	}
	n := a.member.Load()
	if a.config.Consul.Server && (n == nil || route == api.Status.Spec && a.voter() == nil) {
		return nil, errNotJoined
	}
	if n == nil && route.Permission.Action(api.Consul) == policy.AuditRead {
		return nil, ErrNoCluster.WithHint("send the request to a server; client agents have no audit log")
	}
	if n == nil {
		return nil, errNoState
	}
	return &adminapi.Options{
		Core: n.Core, Backups: n.Backups, Record: n.Record, Log: a.log, Usage: n.Health.Usage, Holder: n.Health.Holder, Diagnostics: n.Diagnostics.Collect,
		Status: func(ctx context.Context, who policy.Principal) (*admintypes.Status, error) {
			s, err := n.Status(ctx, who)
			if err != nil && fault.From(err).Kind == fault.Denied {
				err = fault.From(err).WithHint(admintypes.ConsulStatusHint)
			}
			return s, err
		},
		Subjects: subjects.New(subjects.Options{Mode: config.ModeConsul, Core: n.Core, ListPolicy: a.enforcedPolicy().KeyList}),
	}, nil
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
