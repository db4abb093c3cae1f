package e2e

import (
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestCertificateLogRevealsRestoreOfOlderBackup: checkpoints and proofs by the commands, and what a restore of an older backup does to them.
func TestCertificateLogRevealsRestoreOfOlderBackup(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	words := strings.Fields
	do := func(line string) string { t.Helper(); return s.Must(words(line)...) }
	save := func(file, line string) {
		t.Helper()
		testkit.Check(t, os.WriteFile(s.Path(file), []byte(do(line)), 0o600))
	}
	do("ca create web")
	do("cert issue client --name bob --out bob")
	s.Admin.Refused(words("ca log checkpoint --client-cert bob/cert.pem --client-key bob/key.pem"), "permission denied")
	s.Admin.Refused(words("ca log verify missing"), "holdfast ca log checkpoint")
	s.Admin.Refused(words("ca log verify bob/cert.pem --update"), "not a signed checkpoint")
	s.Admin.Refused(words("ca log prove bob/cert.pem --checkpoint="), "must not be empty")
	save("early", "ca log checkpoint")
	save("late", "ca log checkpoint")
	save("code", "backup recovery create")
	do("cert issue web --profile client --name kept --out kept")
	do("backup create all.backup")
	do("rotate secret")
	do("cert issue web --profile client --name lost --out lost")
	if out := do("ca log list --since late --update"); !strings.Contains(out, "CN=kept") || !strings.Contains(out, "CN=lost") || strings.Contains(out, "CN=bob") {
		t.Errorf("want kept and lost, but not bob, since the checkpoint; got:\n%s", out)
	}
	save("proof", "ca log prove lost/cert.pem --checkpoint early --output json")

	s.Members[0].Kill()
	do("ca log prove lost/cert.pem --proof proof --checkpoint early")
	s.Admin.Refused(words("ca log prove kept/cert.pem --proof proof --checkpoint early"), "does not show")
	s.Admin.Refused(words("ca log prove lost/cert.pem --proof proof"), "--checkpoint")

	s.Must("restore", "all.backup", "--name", "m0", "--code-file", "code", "--data-dir", s.Path("next"), "--advertise-host", "127.0.0.1")
	s.Admin.DataDir = s.Path("next")
	s.Start()
	do("ca log verify early --update")
	do("ca log prove kept/cert.pem --checkpoint early")
	do("ca log list")
	s.Admin.Refused(words("ca log prove lost/cert.pem"), "not in the log")
	for range 2 { // the first must leave the file as it is
		s.Admin.Refused(words("ca log verify late --update"), "not consistent with the checkpoint", "restored")
	}
}
