package memberkeys_test

import (
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestReplaceClusterSecret replaces it with every kind of secret in the state while one of three members is off. That one finds back, and a new
// member joins.
func TestReplaceClusterSecret(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	const secret = "/registry/secrets/one/s1"
	one, two, three := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two"), inprocess.NewServer(t, "three")
	one.EncryptWith("key1")
	for _, m := range []*inprocess.Member{one, two, three} {
		m.Config.Seal.EncryptionConfig = one.Config.Seal.EncryptionConfig
	}
	inprocess.FormCluster(one, two, three)
	inprocess.Put(t, one.Client(), secret, "v")
	c := one.CAs()
	for name, mode := range map[string]pkitypes.Mode{"web": pkitypes.ModeSelfSigned, "inner": pkitypes.ModeInternal} {
		inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: name, Mode: mode})
	}
	inprocess.Call(t, c, api.SetACME.At("web"), admintypes.ACMEBody{On: true, External: true})
	inprocess.Call(t, c, api.CreateACMEKey.At("web"), api.None{})
	inprocess.Call(t, one, api.RotateKMSKey, api.Empty{})
	one.RecoveryCode()
	one.Backup() // makes its signer
	three.Stop()

	two.ReplaceSecret()
	one.ReplaceSecret()

	sign := func(m *inprocess.Member, name string) {
		t.Helper()
		csr, _ := inprocess.SigningRequest(t, "a.example", "a.example")
		inprocess.Call(t, m.CAs(), api.Sign.At(name), admintypes.SignBody{Profile: "server", CSR: csr})
	}
	sign(two, "web")
	three.Start()
	inprocess.WantKey(t, three.Client(), secret, "v")
	res, err := three.Client().Txn(inprocess.Context(t)).If(clientv3.Compare(clientv3.Value(secret), "=", "v")).Then(clientv3.OpPut(secret, "w")).Commit()
	if err != nil || !res.Succeeded {
		t.Errorf("a comparison through the member that was off: %v %v", res, err)
	}
	sign(three, "inner")
	if got := three.Secrets(); string(got[len(got)-32:]) != string(one.Secrets()[len(got)-32:]) {
		t.Error("the member that was off seals under another secret")
	}
	four := inprocess.NewServer(t, "four")
	four.Config.Join = three.JoinToken()
	four.Start()
	inprocess.WantKey(t, four.Client(), secret, "w")
	sign(four, "web")
	two.Stop()
	two.Start()
	inprocess.WantKey(t, two.Client(), secret, "w")
	four.ReplaceSecret()
}

// TestRestoreAcrossSecrets restores a moment after the secret was replaced from a whole state that is older.
func TestRestoreAcrossSecrets(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	const secret = "/registry/secrets/one/s1"
	m := inprocess.NewServer(t, "one")
	m.EncryptWith("key1")
	m.Start()
	inprocess.Put(t, m.Client(), secret, "v")
	code := m.RecoveryCode()
	place := filepath.Join(t.TempDir(), "backups")
	inprocess.Call(t, m, api.SetSchedule, backuptypes.ScheduleRequest{To: place, Every: 86400, Log: 1, Keep: 86400})
	covered := func(since time.Time) {
		t.Helper()
		testkit.Until(t, "a copy of the log", func() bool {
			s, _ := api.BackupStatus.Call(t.Context(), m, api.None{})
			return s.Progress != nil && s.Progress.Covered.After(since)
		})

	}
	covered(time.Time{})
	m.ReplaceSecret()
	inprocess.Put(t, m.Client(), secret, "w")
	covered(time.Now())
	m.Stop()

	next := inprocess.NewServer(t, "two")
	next.Restore(restore.Options{From: place, Keys: backupfile.Keys{Code: code}})
	next.Start()
	inprocess.WantKey(t, next.Client(), secret, "w")
	next.ReplaceSecret()
}
