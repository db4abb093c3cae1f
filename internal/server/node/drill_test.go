package node_test

import (
	"os"
	"testing"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/rebuild"
)

// Without the mark in its directory, a Consul server would join the original cluster's agents.
func TestBackupOfDrillRestoresAsDrill(t *testing.T) {
	t.Parallel()
	m := server(t, "production")
	for i, step := range []struct{ flag, want bool }{{false, false}, {true, true}, {false, true}} {
		m.Start()
		code := m.recoveryCode()
		from, err := restore.Find(t.Context(), restore.Options{From: m.backup(), Keys: backupfile.Keys{Code: code}, Getenv: os.Getenv})
		check(t, err)
		m.Stop()
		m = server(t, "copy")
		_, err = rebuild.Restore(t.Context(), m.Config, m.Env, from, &rebuild.RestoreOptions{Drill: step.flag})
		check(t, err)
		dir, err := datadir.Peek(m.Config, m.Env.DataDir())
		check(t, err)
		if got, err := dir.IsDrill(); err != nil || got != step.want {
			t.Errorf("restore %d: marked as a drill: %v, want %v (error: %v)", i+1, got, step.want, err)
		}
	}
}
