package consulcmd

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/rebuild"
)

// TestRestoredServerRequiresTLS starts a restored server with its plaintext configuration.
func TestRestoredServerRequiresTLS(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s1 := startTLSHost(t, "s1", nil, "server=true\nbootstrap=true")
	s1.works()
	s1.expectTLS("migrate", "-yes", "", false, "reached the stage complete")
	s1.awaitReplicatedKeyring() // the restored server gets this key from the backup
	gossip := s1.until("GET", "operator/keyring", "", `"Keys":\s*{\s*"([^"]+)"`)
	admin := &consulClient{Address: "http://" + s1.ConsulAddress()}
	recovery, err := callJSON[struct{ Code string }](admin, "POST", "/holdfast/v1/backup/recovery", nil, []byte("{}"))
	check(err)
	backup, err := admin.call("GET", "/holdfast/v1/backup", nil, nil)
	check(err)
	s1.Stop()
	check(os.RemoveAll(s1.Config.DataDir))

	code := seal.NewSecret([]byte(recovery.Code))
	from, err := restore.Find(t.Context(), restore.Options{From: writeTemp(t, "backup", backup), Keys: backupfile.Keys{Code: &code}, Getenv: os.Getenv})
	check(err)
	_, err = rebuild.Restore(t.Context(), s1.Config, s1.Env, from, nil)
	check(err)
	for range 2 {
		s1.Stop()
		s1.Launch()
		self := s1.until("GET", "agent/self", "", `(?s).*`)
		if !strings.Contains(self, `"EncryptedRPC":true`) || !strings.Contains(self, `"EncryptedGossip":true`) || strings.Contains(self, "peer side") {
			t.Fatalf("the restored server accepts plaintext: %s", self)
		}
	}
	key := s1.until("GET", "operator/tls", "", `"Pending":{"Key":"(\w+)".*host approve`)
	s1.expectTLS("host approve", "s1 "+key, "", false, "Approved")
	roots := writeTemp(t, "ca.pem", []byte(s1.expectTLS("host roots", "", "", false, "BEGIN CERTIFICATE")))
	startTLSHost(t, "c1", s1, fmt.Sprintf("encrypt=%q\nca_file=%q\nverify_server_hostname=true\nauto_encrypt { tls=true }", gossip, roots)).works()
	s1.expectTLS("migrate", "", "", false, "2 live agents have reached the stage complete")
}
