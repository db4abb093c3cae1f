package node_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestBackupWhileStaged: a cluster that is restored in the middle of a rotation has the key of its next root.
func TestBackupWhileStaged(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	code := m.recoveryCode()
	csr, _ := signingRequest(t, "holder")
	m.authorities().must(http.MethodPost, "/client/sign", admintypes.SignBody{CSR: csr}, nil) // the rotation waits for it
	step := func(m *testMember, step string) {
		t.Helper()
		if status, data := m.adminAnswer(http.MethodPost, "ca/rotation", `{"step":"`+step+`"}`); status != http.StatusOK {
			t.Fatalf("%s: %d %s", step, status, data)
		}
	}
	step(m, "stage")
	next := server(t, "two")
	next.restored(restore.Options{From: m.backup(), Keys: backupfile.Keys{Code: code}})
	next.Start()
	step(next, "apply")
	if !next.Node.HasRootKeyForTest() {
		t.Error("the restored cluster lacks the key of its root")
	}
	testkit.Until(t, "the client context has both roots", func() bool {
		var r pkitypes.Rotation
		return m.admin(http.MethodGet, "ca/rotation", "", &r) == http.StatusOK && len(r.Waiting) == 0
	})

	step(m, "apply")
	last := server(t, "three")
	last.restored(restore.Options{From: m.backup(), Keys: backupfile.Keys{Code: code}})
	last.Start()
	if !last.Node.HasRootKeyForTest() {
		t.Error("a backup right after the step lacks the key of the root")
	}
}

// TestBackupKeysReplaced: each backup opens with the code of its time and no other, and a standby goes on.
func TestBackupKeysReplaced(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	first := m.recoveryCode()
	before := m.backup()

	other := server(t, "standby")
	s, err := failover.OpenStandby(other.Config, other.Env, m.asFollowed())
	check(t, err)
	defer func() { check(t, s.Close()) }()
	recipient, err := s.Recipient()
	check(t, err)
	_, whole := m.download("backup?recipient=" + recipient)
	check(t, s.Begin(t.Context(), bytes.NewReader(whole), func(int64) {}))

	var answer admintypes.RecoveryAnswer
	for range 2 {
		if status := m.admin(http.MethodPost, "backup/rotate", "{}", &answer); status != http.StatusOK {
			t.Fatal(status)
		}
	}
	code, after := seal.NewSecret([]byte(answer.Code)), m.backup()
	if _, err := server(t, "wrong").restore(restore.Options{From: after, Keys: backupfile.Keys{Code: first}}); !errors.Is(err, backupfile.ErrWrongCode) {
		t.Errorf("a new backup with the former code: %v", err)
	}
	old := server(t, "old").restored(restore.Options{From: before, Keys: backupfile.Keys{Code: first}})
	young := server(t, "young").restored(restore.Options{From: after, Keys: backupfile.Keys{Code: &code}})
	if old.Info.Signer.Equal(young.Info.Signer) {
		t.Error("the signer is the same")
	}

	out, in := io.Pipe()
	defer out.Close()
	from := adminclient.New(adminclient.Options{Endpoints: m.Config.Listen.Client.Strings(), TLS: m.outbound(), Env: authn.Env{Now: time.Now, Rand: rand.Reader}})
	r := backup.FollowRequest{Standby: "standby", Recipient: recipient}
	r.After = s.Position()
	go func() { in.CloseWithError(backup.FollowCluster(t.Context(), from, r, in)) }()
	files := wire.NewPartReader(out)
	check(t, files.Next())
	_, err = s.Apply(files)
	check(t, err)
	if err := s.Begin(t.Context(), bytes.NewReader(whole), func(int64) {}); err == nil {
		t.Error("the standby still takes what the former signer has signed")
	}
}
