package adminapi

import (
	"context"
	"log/slog"
	"net/http"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// errConsulJoin rejects the join command on a Consul agent and explains how agents join.
var errConsulJoin = fault.New(fault.Unsupported, "only a member started with `holdfast server` can join another cluster with this command").
	WithHint("a Consul agent joins its cluster automatically: add a server to retry_join and restart the agent. A server that already belongs to a cluster also requires an empty data_dir")

// ConsulHandler serves the subset of the admin API that is available on Consul agents: upgrades,
// backups, the audit log and permission checks. The function arguments return the components of
// this host's member, or an error that explains why the host has no member. listPolicy returns
// enable_key_list_policy.
func ConsulHandler(principal func(context.Context) policy.Principal, member func() (*core.Core, error), backupsOf func() (*backup.Service, error), recordOf func() (*core.Core, *audit.Record, error), listPolicy func() bool, log *slog.Logger) http.Handler {
	mux := http.NewServeMux()
	serveUpgrades(mux, principal, member)
	serveConsulAccess(mux, principal, member, listPolicy)
	backups{principal, backupsOf, log}.register(mux)
	backups{principal, backupsOf, log}.serveCredentials(mux)
	audits{principal, recordOf}.register(mux)
	mux.HandleFunc("POST "+admintypes.AdminPrefix+admintypes.PathJoinCluster, func(w http.ResponseWriter, _ *http.Request) { writeFault(w, errConsulJoin) })
	return mux
}

type identifiedKey struct{}

// Identified returns a handler that calls identify once per request, and then serves the request
// with the handler that build returns. The argument of build returns the identified principal.
func Identified(identify func(*http.Request) (policy.Principal, error), build func(principal func(context.Context) policy.Principal) http.Handler) http.Handler {
	next := build(func(ctx context.Context) policy.Principal {
		who, _ := ctx.Value(identifiedKey{}).(policy.Principal)
		return who
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, err := identify(r)
		if err != nil {
			writeFault(w, err)
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), identifiedKey{}, who)))
	})
}
