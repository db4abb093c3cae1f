package node

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestAuditWeaknesses(t *testing.T) {
	t.Parallel()
	c := config.Server()
	c.Audit.To = []string{"syslog+tcp://127.0.0.1", "syslog+tls://logs", "syslog+udp://logs#insecure-allow-plaintext"}
	if got := auditInsecureSettings(c); len(got) != 1 || !strings.Contains(got[0], "to logs in plaintext") {
		t.Errorf("%q", got)
	}
}
