package node_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// replaceSecret replaces the cluster secret and waits until the former one opens nothing.
func (m *testMember) replaceSecret() {
	m.t.Helper()
	former := m.Node.SecretsForTest()
	var s admintypes.SecretRotation
	if code, text := m.adminAnswer(http.MethodPost, "cluster-secret", "{}"); code != http.StatusOK {
		m.t.Fatalf("%d %s\n%s", code, text, m.Log)
	}
	testkit.Until(m.t, "everything is sealed anew", func() bool {
		m.admin(http.MethodGet, "cluster-secret", "", &s)
		return s.Done
	})

	sealed, opened, err := m.Node.OpenedForTest(m.t.Context(), former)
	if err != nil || opened != 0 || sealed < 6 {
		m.t.Errorf("the former secret opens %d of %d: %v", opened, sealed, err)
	}
	if sealed, opened, err := m.Node.OpenedForTest(m.t.Context(), m.Node.SecretsForTest()); err != nil || opened != sealed {
		m.t.Errorf("%d of %d can be opened: %v", opened, sealed, err)
	}
}

// TestReplaceClusterSecret replaces it with every kind of secret in the state while one of three members is off. That one finds back, and a new
// member joins.
func TestReplaceClusterSecret(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	const secret = "/registry/secrets/one/s1"
	one, two, three := server(t, "one"), server(t, "two"), server(t, "three")
	one.encryptWith("key1")
	for _, m := range []*testMember{one, two, three} {
		m.Config.Seal.EncryptionConfig = one.Config.Seal.EncryptionConfig
	}
	formCluster(one, two, three)
	put(t, one.client(), secret, "v")
	c := one.authorities()
	for name, mode := range map[string]pkitypes.Mode{"web": pkitypes.ModeSelfSigned, "inner": pkitypes.ModeInternal} {
		c.must(http.MethodPost, "", admintypes.CreateBody{Name: name, Mode: mode}, nil)
	}
	c.must(http.MethodPost, "/web/acme", map[string]any{"on": true, "external": true}, nil)
	c.must(http.MethodPost, "/web/acme/keys", struct{}{}, nil)
	if code := one.admin(http.MethodPost, "kms/rotate", "{}", nil); code != http.StatusOK {
		t.Fatal(code)
	}
	one.recoveryCode()
	one.backup() // makes its signer
	three.Stop()

	two.replaceSecret()
	one.replaceSecret()

	sign := func(m *testMember, name string) {
		t.Helper()
		csr, _ := signingRequest(t, "a.example", "a.example")
		m.authorities().must(http.MethodPost, "/"+name+"/sign", admintypes.SignBody{Profile: "server", CSR: csr}, nil)
	}
	sign(two, "web")
	three.Start()
	wantKey(t, three.client(), secret, "v")
	res, err := three.client().Txn(timeout(t)).If(clientv3.Compare(clientv3.Value(secret), "=", "v")).Then(clientv3.OpPut(secret, "w")).Commit()
	if err != nil || !res.Succeeded {
		t.Errorf("a comparison through the member that was off: %v %v", res, err)
	}
	sign(three, "inner")
	if got := three.Node.SecretsForTest(); string(got[len(got)-32:]) != string(one.Node.SecretsForTest()[len(got)-32:]) {
		t.Error("the member that was off seals under another secret")
	}
	four := server(t, "four")
	four.Config.Join = three.token()
	four.Start()
	wantKey(t, four.client(), secret, "w")
	sign(four, "web")
	two.Stop()
	two.Start()
	wantKey(t, two.client(), secret, "w")
	four.replaceSecret()
}

// TestRestoreAcrossSecrets restores a moment after the secret was replaced from a whole state that is older.
func TestRestoreAcrossSecrets(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	const secret = "/registry/secrets/one/s1"
	m := server(t, "one")
	m.encryptWith("key1")
	m.Start()
	put(t, m.client(), secret, "v")
	code := m.recoveryCode()
	place := filepath.Join(t.TempDir(), "backups")
	if status := m.admin(http.MethodPost, "backup/schedule", fmt.Sprintf(`{"to":%q,"every":86400,"log":1,"keep":86400}`, place), nil); status != http.StatusOK {
		t.Fatalf("schedule: %d", status)
	}
	covered := func(since time.Time) {
		t.Helper()
		testkit.Until(t, "a copy of the log", func() bool {
			var s backuptypes.Status
			m.admin(http.MethodGet, "backup/schedule", "", &s)
			return s.Progress != nil && s.Progress.Covered.After(since)
		})

	}
	covered(time.Time{})
	m.replaceSecret()
	put(t, m.client(), secret, "w")
	covered(time.Now())
	m.Stop()

	next := server(t, "two")
	next.restored(restore.Options{From: place, Keys: backupfile.Keys{Code: code}})
	next.Start()
	wantKey(t, next.client(), secret, "w")
	next.replaceSecret()
}
