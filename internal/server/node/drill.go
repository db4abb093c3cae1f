package node

import (
	"context"
	"fmt"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/state"
)

// A drill is a restored copy that cannot affect the original cluster, even if it is started with
// that cluster's configuration.

// isolate turns the restored state into the state of a drill.
func (n *filledMember) isolate(m *state.Machine, r *Restored) error {
	requests := backup.MarkDrill(r.Info.Cluster)
	if config.Mode(r.Info.Mode) == config.ModeServer {
		keys, err := r.Keys()
		if err != nil {
			return err
		}
		if _, err := authority.BootstrapFromRows(rowOf(m), keys); err != nil { // a real restore would fail
			return err
		}
		replace, err := authority.ReplaceKeys(restore.RowsOf(m), keys, certs.Source{Now: n.disk.env.Now(), Rand: n.disk.env.Rand})
		if err != nil {
			return err
		}
		requests = append(requests, replace...)
	}
	return restore.Commit(m, system, requests...)
}

// markDrill makes the data directory agree with the restored state. The backup may come from a
// drill, and an interrupted drill may have left the file behind.
func (n *filledMember) markDrill(m *state.Machine) error {
	of, err := rowOf(m)([]byte(backup.DrillRow))
	if err != nil {
		return err
	}
	return n.disk.data.MarkDrill(of != nil)
}

// exportAudit sends the audit log to the configured targets, unless the cluster is a drill. A
// member without a state waits for one before it decides.
func (n *Node) exportAudit() {
	for ctx := n.life.ctx; len(n.config.Audit.To) > 0; {
		if n.core.State().Applied > 0 {
			of, err := n.backups.DrillOf(ctx)
			if of != "" {
				n.exports.Disable()
				n.log.Warn("ignoring --audit-to, because this cluster is a drill", "drill-of", of)
				return
			}
			if err == nil {
				n.exports.Run(ctx)
				return
			}
		}
		if !wait.For(ctx, clockPeriod) {
			return
		}
	}
}

// assessDrill reports whether the cluster is a drill, and notes that in s.
func (o *overview) assessDrill(ctx context.Context, s *Status) bool {
	var err error
	if s.DrillOf, err = o.backups.DrillOf(ctx); err != nil || s.DrillOf == "" {
		return false
	}
	s.Advice = append(s.Advice, StatusNeed{
		What:   fmt.Sprintf("this cluster is a drill of cluster %s; it takes no scheduled backups and does not export its audit log", s.DrillOf),
		Remedy: "when the drill is over, stop its members and delete their data directories",
	})
	return true
}
