package rebuild

import (
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// A drill is a restored copy that cannot affect the original cluster, even if it is started with
// that cluster's configuration.

// isolate turns the restored state into the state of a drill.
func (b *Builder) isolate(m *state.Machine, r *Restored) error {
	requests := backup.MarkDrill(r.Info.Cluster)
	if config.Mode(r.Info.Mode) == config.ModeServer {
		keys, err := r.Keys()
		if err != nil {
			return err
		}
		if _, err := authority.BootstrapFromRows(caspace.ValuesOf(m), keys); err != nil { // a real restore would fail
			return err
		}
		if r.Expired, _, err = planRevival(r.Loaded, caspace.RowsOf(m), b.Env.Now()); err != nil {
			return err
		}
		replace, err := authority.ReplaceKeys(caspace.RowsOf(m), keys, certs.Source{Now: b.Env.Now(), Rand: b.Env.Rand})
		if err != nil {
			return err
		}
		requests = append(requests, replace...)
	}
	return restore.Commit(m, member.Self, requests...)
}
