package rebuild_test

import (
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/seal"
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
	awaitBackups(t, m)
	firstExpires := time.Now().Add(15 * 365 * 24 * time.Hour)
	ahead.Store(int64(30 * time.Minute))
	m.RotateCA(1)
	awaitBackups(t, m)
	from, err := restore.Find(t.Context(), o)
	testkit.Check(t, err)
	if _, got, err := rebuild.Verify(t.Context(), from, rebuild.RestoreOptions{}, firstExpires.Add(-45*time.Minute)); got.Revival != authority.KeepsCA || err != nil {
		t.Errorf("verify says %+v, %v; want the second root to be kept", got, err)
	}
}

func TestBackupOutlivesItsCertificates(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	inprocess.Put(t, m.Client(), "k", "v")
	inprocess.Call(t, m, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeInternal})
	o := restore.Options{Keys: backupfile.Keys{Code: m.RecoveryCode()}}
	o.From = m.Backup()
	m.Stop()
	for years, want := range map[int]authority.Revival{7: authority.KeepsCA, 16: authority.NewRoot} {
		next := inprocess.NewServer(t, "two")
		next.Env.Now = func() time.Time { return time.Now().AddDate(years, 0, 0) }
		from, err := restore.Find(t.Context(), o)
		testkit.Check(t, err)
		if _, got, err := rebuild.Verify(t.Context(), from, rebuild.RestoreOptions{}, next.Env.Now()); got.Revival != want || slices.Contains(got.CAs, "web") != (years > 15) || err != nil {
			t.Errorf("year %d: verify says %+v, %v; want %q", years, got, err, want)
		}
		if r := next.Restore(o); r.Revival != want || !r.RootKey {
			t.Errorf("year %d: restored %+v", years, r)
		}
		next.Start()
		inprocess.WantKey(t, next.Client(), "k", "v")
	}
}

// TestRestoreKeepsLaterIssuers restores a time before a rotation under the same root, which clients
// have followed without noticing it.
func TestRestoreKeepsLaterIssuers(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	o := restore.Options{Keys: backupfile.Keys{Code: m.RecoveryCode()}, From: t.TempDir()}
	inprocess.Call(t, m, api.SetSchedule, backuptypes.ScheduleRequest{To: o.From, Every: 86400, Log: 1, Keep: 7776000})
	awaitBackups(t, m)
	o.Time = awaitBackups(t, m)
	inprocess.Call(t, m, api.RotateClusterCA, admintypes.RotationBody{Step: "stage", KeepRoot: true})
	testkit.Until(t, "the rotation has finished", func() bool {
		r, _ := api.ClusterRotation.Call(t.Context(), m, api.RotationQuery{})
		return r.Generation == 1 && r.Phase == pkitypes.Idle
	})
	m.Stop()
	m.Start() // with the context of the new issuers
	client, _ := m.CAs().Certified("client", "client", "app")
	awaitBackups(t, m)
	m.Stop()

	next := inprocess.NewServer(t, "two")
	if r := next.Restore(o); len(r.Carried.Undone) > 0 {
		t.Errorf("the restore has undone %+v", r.Carried.Undone)
	}
	next.Start()
	if status, body := next.Request(client, http.MethodGet, strings.Replace(next.AdminURL(""), "/holdfast/v1/", "/version", 1), ""); status != http.StatusOK {
		t.Errorf("a client of the later issuer gets %d: %s", status, body)
	}
}

// TestPreviousCodeOpensRootKey replaces the recovery code when no member has the root key.
func TestPreviousCodeOpensRootKey(t *testing.T) {
	t.Parallel()
	members := inprocess.StartServers(t, 2)
	first, m := members[0].RecoveryCode(), members[1]
	testkit.Eventually(t, "the founder is removed", func() error {
		_, err := m.Client().MemberRemove(t.Context(), m.MemberNamed("m0").ID)
		return err
	})
	_ = members[0].Wait() // it exits with an error
	m.RecoveryCode()
	last := m.RecoveryCode()
	sealed := inprocess.Call(t, m, api.SealedRootKey, api.None{})
	if _, err := backup.RootOpener(sealed.Recovery, *first); err != nil {
		t.Errorf("the first code does not open the root key: %v", err)
	}
	o := restore.Options{Keys: backupfile.Keys{Code: last, MoreCodes: []seal.Secret{*first}}, From: m.Backup()}
	if r := inprocess.NewServer(t, "restored").Restore(o); !r.RootKey {
		t.Error("a restore with both codes lacks the root key")
	}
}

// awaitBackups waits until the backups contain everything up to the time of the call, and returns it.
func awaitBackups(t *testing.T, m *inprocess.Member) time.Time {
	now := m.Env.Now()
	testkit.Until(t, "the backups are current", func() bool {
		s, _ := api.BackupStatus.Call(t.Context(), m, api.None{})
		return s.Progress != nil && s.Progress.Covered.After(now)
	})
	return now
}
