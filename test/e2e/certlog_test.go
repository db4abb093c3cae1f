package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// TestCertificateLog: checkpoints and proofs by the commands, and what a restore of an older backup does to them.
func TestCertificateLog(t *testing.T) {
	t.Parallel()
	s := newSecured(t, 1)
	words := strings.Fields
	do := func(line string) string { t.Helper(); return s.must(words(line)...) }
	save := func(file, line string) { t.Helper(); check(t, os.WriteFile(s.path(file), []byte(do(line)), 0o600)) }
	do("ca init web")
	do("ca issue client --name bob --out bob")
	s.refused(words("ca log checkpoint --client-cert bob/cert.pem --client-key bob/key.pem"), "permission denied")
	s.refused(words("ca log verify missing"), "holdfast ca log checkpoint")
	s.refused(words("ca log verify bob/cert.pem --update"), "not a signed checkpoint")
	s.refused(words("ca log prove bob/cert.pem --checkpoint="), "holdfast ca log checkpoint")
	save("early", "ca log checkpoint")
	save("late", "ca log checkpoint")
	save("code", "backup recovery create")
	do("ca issue web --profile client --name kept --out kept")
	do("backup all.backup")
	do("rotate secret")
	do("ca issue web --profile client --name lost --out lost")
	if out := do("ca log list --since late --update"); !strings.Contains(out, "CN=kept") || !strings.Contains(out, "CN=lost") || strings.Contains(out, "CN=bob") {
		t.Errorf("since the checkpoint:\n%s", out)
	}
	save("proof", "ca log prove lost/cert.pem --checkpoint early --output json")

	s.members[0].kill()
	do("ca log prove lost/cert.pem --proof proof --checkpoint early")
	s.refused(words("ca log prove kept/cert.pem --proof proof --checkpoint early"), "does not show")
	s.refused(words("ca log prove lost/cert.pem --proof proof"), "--checkpoint")

	s.must("restore", "all.backup", "--code-file", "code", "--data-dir", s.path("next"), "--advertise-host", "127.0.0.1")
	start(t, s.env(0), "server", "--data-dir", s.path("next"), "--advertise-host", "127.0.0.1", "--listen-client", s.endpoint(0),
		"--listen-peer", fmt.Sprintf("https://127.0.0.1:%d", freePorts(t, 1)[0]), "--listen-public", fmt.Sprintf("https://127.0.0.1:%d", s.public[0]))
	do("ca log verify early --update")
	do("ca log prove kept/cert.pem --checkpoint early")
	do("ca log list")
	s.refused(words("ca log prove lost/cert.pem"), "not in the log")
	for range 2 { // the first must leave the file as it is
		s.refused(words("ca log verify late --update"), "not consistent with the checkpoint", "restored")
	}
}
