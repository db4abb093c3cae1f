package rebuild_test

import (
	"os"
	"testing"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Without the mark in its directory, a Consul server would join the original cluster's agents.
func TestBackupOfDrillRestoresAsDrill(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "production")
	for i, step := range []struct{ flag, want bool }{{false, false}, {true, true}, {false, true}} {
		m.Start()
		code := m.RecoveryCode()
		from, err := restore.Find(t.Context(), restore.Options{From: m.Backup(), Keys: backupfile.Keys{Code: code}, Getenv: os.Getenv})
		testkit.Check(t, err)
		m.Stop()
		m = inprocess.NewServer(t, "copy")
		_, err = rebuild.Restore(t.Context(), m.Config, m.Env, from, &rebuild.RestoreOptions{Drill: step.flag})
		testkit.Check(t, err)
		dir, err := datadir.Peek(m.Config, m.Env.DataDir())
		testkit.Check(t, err)
		if got, err := dir.IsDrill(); err != nil || got != step.want {
			t.Errorf("restore %d: marked as a drill: %v, want %v (error: %v)", i+1, got, step.want, err)
		}
	}
}
