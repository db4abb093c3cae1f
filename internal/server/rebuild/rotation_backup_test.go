package rebuild_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestBackupWhileStaged: a cluster that is restored in the middle of a rotation has the key of its next root.
func TestBackupWhileStaged(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	code := m.RecoveryCode()
	csr, _ := inprocess.SigningRequest(t, "holder")
	inprocess.Call(t, m.CAs(), api.Sign.At("client"), admintypes.SignBody{CSR: csr}) // the rotation waits for it
	step := func(m *inprocess.Member, step string) {
		t.Helper()
		if status, data := m.AdminAnswer(http.MethodPost, "ca/rotation", `{"step":"`+step+`"}`); status != http.StatusOK {
			t.Fatalf("%s: %d %s", step, status, data)
		}
	}
	step(m, "stage")
	next := inprocess.NewServer(t, "two")
	next.Restore(restore.Options{From: m.Backup(), Keys: backupfile.Keys{Code: code}})
	next.Start()
	step(next, "apply")
	if !hasRootKey(next) {
		t.Error("the restored cluster lacks the key of its root")
	}
	testkit.Until(t, "the client context has both roots", func() bool {
		r, err := api.ClusterRotation.Call(t.Context(), m, api.RotationQuery{})
		return err == nil && len(r.Waiting) == 0
	})

	step(m, "apply")
	last := inprocess.NewServer(t, "three")
	last.Restore(restore.Options{From: m.Backup(), Keys: backupfile.Keys{Code: code}})
	last.Start()
	if !hasRootKey(last) {
		t.Error("a backup right after the step lacks the key of the root")
	}
}

func TestRootKeySurvivesReplayAcrossCodeRotation(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	first, dir := m.RecoveryCode(), filepath.Join(t.TempDir(), "backups")
	inprocess.Call(t, m, api.SetSchedule, backuptypes.ScheduleRequest{To: dir, Every: 86400, Log: 1, Keep: 86400})
	awaitBackup(m, time.Now())
	second := seal.NewSecret([]byte(inprocess.Call(t, m, api.BackupKeys.Create, api.None{}).Code))
	inprocess.Put(t, m.Client(), "k", "v")
	awaitBackup(m, time.Now())
	m.Stop()
	full, err := filepath.Glob(filepath.Join(dir, "*.state.age"))
	testkit.Check(t, err)
	for _, name := range full[1:] {
		testkit.Check(t, os.Remove(name))
	}
	next := inprocess.NewServer(t, "two")
	next.Restore(restore.Options{From: dir, Keys: backupfile.Keys{Code: first, MoreCodes: []seal.Secret{second}}})
	next.Start()
	inprocess.WantKey(t, next.Client(), "k", "v")
	if !hasRootKey(next) {
		t.Error("the restored cluster lacks the key of its root")
	}
}

// TestBackupKeysReplaced: each backup opens with the code of its time and no other, and a standby goes on.
func TestBackupKeysReplaced(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	first := m.RecoveryCode()
	before := m.Backup()

	other := inprocess.NewServer(t, "standby")
	s, err := failover.OpenStandby(other.Config, other.Env, m.AsFollowed())
	testkit.Check(t, err)
	defer func() { testkit.Check(t, s.Close()) }()
	recipient, err := s.Recipient()
	testkit.Check(t, err)
	_, whole := m.AdminAnswer(http.MethodGet, "backup?recipient="+recipient, "")
	testkit.Check(t, s.Begin(t.Context(), bytes.NewReader(whole), func(int64) {}))

	var answer admintypes.RecoveryAnswer
	for range 2 {
		answer = inprocess.Call(t, m, api.BackupKeys.Create, api.None{})
	}
	code, after := seal.NewSecret([]byte(answer.Code)), m.Backup()
	if _, err := inprocess.NewServer(t, "wrong").TryRestore(restore.Options{From: after, Keys: backupfile.Keys{Code: first}}); !errors.Is(err, backupfile.ErrWrongCode) {
		t.Errorf("a new backup with the former code: %v", err)
	}
	old := inprocess.NewServer(t, "old").Restore(restore.Options{From: before, Keys: backupfile.Keys{Code: first}})
	young := inprocess.NewServer(t, "young").Restore(restore.Options{From: after, Keys: backupfile.Keys{Code: &code}})
	if old.Info.Signer.Equal(young.Info.Signer) {
		t.Error("the signer is the same")
	}

	out, in := io.Pipe()
	defer out.Close()
	from := adminclient.New(adminclient.Options{Endpoints: m.Config.Listen.Client.Strings(), TLS: m.Outbound(), Env: authn.Env{Now: time.Now, Rand: rand.Reader}})
	r := backup.FollowRequest{Standby: "standby", Recipient: recipient}
	r.After = s.Position()
	go func() { in.CloseWithError(backup.FollowCluster(t.Context(), from, r, in)) }()
	files := wire.NewPartReader(out)
	testkit.Check(t, files.Next())
	_, err = s.Apply(files)
	testkit.Check(t, err)
	if err := s.Begin(t.Context(), bytes.NewReader(whole), func(int64) {}); err == nil {
		t.Error("the standby still takes what the former signer has signed")
	}
}

// hasRootKey reports whether this member has the key of the root that signs.
func hasRootKey(m *inprocess.Member) bool {
	_, ok, err := m.Node.Renewal.Certificates.RootKey()
	return ok && err == nil
}
