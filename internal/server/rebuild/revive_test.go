package rebuild_test

import (
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestVerifySeesRotationAfterFullBackup uses a time at which only the first root has expired.
func TestVerifySeesRotationAfterFullBackup(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	var ahead atomic.Int64
	m.Env.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	m.Start()
	o := restore.Options{Keys: backupfile.Keys{Code: m.RecoveryCode()}, From: t.TempDir()}
	inprocess.Call(t, m, api.SetSchedule, backuptypes.ScheduleRequest{To: o.From, Every: 86400, Log: 1, Keep: 7776000})
	covered := func() {
		now := m.Env.Now()
		testkit.Until(t, "the backups are current", func() bool {
			s, _ := api.BackupStatus.Call(t.Context(), m, api.None{})
			return s.Progress != nil && s.Progress.Covered.After(now)
		})
	}
	covered()
	firstExpires := time.Now().Add(15 * 365 * 24 * time.Hour)
	ahead.Store(int64(30 * time.Minute)) // certificates are backdated by an hour
	m.RotateCA(1)
	covered()
	from, err := restore.Find(t.Context(), o)
	testkit.Check(t, err)
	if _, got, err := rebuild.Verify(t.Context(), from, firstExpires.Add(-45*time.Minute)); got != authority.KeepsCA || err != nil {
		t.Errorf("verify says %q, %v; want the second root to be kept", got, err)
	}
}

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
