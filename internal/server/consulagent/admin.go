package consulagent

import (
	"net/http"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/store/core"
)

// adminHandler serves Holdfast's admin API. As with Consul's API, any client that can reach the
// admin API has full access.
func (a *Agent) adminHandler() http.Handler {
	return adminapi.ConsulHandler(authn.PrincipalFromContext, a.ownCore, a.ownBackups, a.ownRecord, a.log)
}

// ownCore returns the core of this server's member. A client agent has none.
func (a *Agent) ownCore() (*core.Core, error) {
	if n := a.member.Load(); n != nil {
		return n.Core(), nil
	}
	return nil, ErrNoCluster.WithHint("send the request to a server; client agents have no state")
}

// ownBackups returns the backup service of this server's member. A client agent has none.
func (a *Agent) ownBackups() (*backup.Service, error) {
	if n := a.member.Load(); n != nil {
		return n.Backups(), nil
	}
	return nil, ErrNoCluster.WithHint("send the request to a server; client agents have no state")
}

// ownRecord returns the core and the audit log of this server's member. A client agent has no core
// and no audit log.
func (a *Agent) ownRecord() (*core.Core, *audit.Record, error) {
	if n := a.member.Load(); n != nil {
		return n.Core(), n.Record(), nil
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
	return c.Copies, nil
}
