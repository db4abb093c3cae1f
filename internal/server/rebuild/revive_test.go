package rebuild_test

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestBackupOutlivesItsCertificates(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	inprocess.Put(t, m.Client(), "k", "v")
	o := restore.Options{Keys: backupfile.Keys{Code: m.RecoveryCode()}}
	o.From = m.Backup()
	m.Stop()
	for years, want := range map[int]authority.Revival{7: authority.KeepsCA, 16: authority.NewRoot} {
		next := inprocess.NewServer(t, "two")
		next.Env.Now = func() time.Time { return time.Now().AddDate(years, 0, 0) }
		from, err := restore.Find(t.Context(), o)
		testkit.Check(t, err)
		if _, got, err := rebuild.Verify(t.Context(), from, next.Env.Now()); got != want || err != nil {
			t.Errorf("year %d: verify says %q, %v; want %q", years, got, err, want)
		}
		if r := next.Restore(o); r.Revival != want || !r.RootKey {
			t.Errorf("year %d: restored %+v", years, r)
		}
		next.Start()
		inprocess.WantKey(t, next.Client(), "k", "v")
	}
}
