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

// errConsulJoin says how a Consul agent joins a cluster.
var errConsulJoin = fault.New(fault.Unsupported, "only a member of `holdfast server` joins another cluster by this command").
	WithHint("an agent finds its cluster by itself: name a server in retry_join and start it again; a server that has a cluster of its own needs an empty data_dir for that")

// ConsulHandler serves the part of the administration that a cluster of Consul agents has: upgrades, backups and the audit record. The functions
// return those of this host's member, or why there is none.
func ConsulHandler(principal func(context.Context) policy.Principal, member func() (*core.Core, error), backupsOf func() (*backup.Service, error), recordOf func() (*core.Core, *audit.Record, error), log *slog.Logger) http.Handler {
	mux := http.NewServeMux()
	serveUpgrades(mux, principal, member)
	backups{principal, backupsOf, log}.register(mux)
	audits{principal, recordOf}.register(mux)
	mux.HandleFunc("POST "+admintypes.AdminPrefix+admintypes.PathGoOver, func(w http.ResponseWriter, _ *http.Request) { writeFault(w, errConsulJoin) })
	return mux
}
