package securitycmd

import (
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/audit"
)

func TestPrintEvent(t *testing.T) {
	t.Parallel()
	digest := "12345678" + strings.Repeat("ab", 28)
	for subject, want := range map[string]string{
		"server certificate " + digest + "/15f7 of \"a\"": "  server certificate 12345678…/15f7 of \"a\": asked\n",
		"user " + digest:                "  user " + digest + ": asked\n",
		"user a\x1b[2Jb":                `  "user a\x1b[2Jb": asked` + "\n",
		"user " + digest[1:] + "/alice": "  user " + digest[1:] + "/alice: asked\n",
	} {
		var e auditEvent
		e.Name, e.Seq, e.Who, e.Action, e.Subject, e.Outcome = "one", 4, "admin", "x", subject, "asked"
		var b strings.Builder
		if err := printEvent(&b, e); err != nil || !strings.HasSuffix(b.String(), "  one/4  admin  x"+want) {
			t.Errorf("%q: %q, %v", subject, b.String(), err)
		}
	}
}

func TestPrintProven(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	printVerification(&b, audit.Proven{Missing: []audit.Span{{First: 5, Last: 5}, {First: 7, Last: 9}}}, nil)
	if !strings.HasSuffix(b.String(), "\n  missing: 5\n  missing: 7 to 9\n") {
		t.Errorf("%q", b.String())
	}
}

func TestCompleteFilter(t *testing.T) {
	t.Parallel()
	now := time.Unix(10_000, 0)
	for _, bad := range [][2]string{{"denied", ""}, {"", "17"}, {"", "0"}, {"", "yesterday"}} {
		if completeFilter(&audit.Filter{Outcome: bad[0]}, bad[1], now) == nil {
			t.Errorf("--outcome %q --until %q is accepted", bad[0], bad[1])
		}
	}
	f := audit.Filter{Outcome: audit.Refused}
	if err := completeFilter(&f, "2h", now); err != nil || !f.Until.Equal(now.Add(-2*time.Hour)) {
		t.Errorf("until %v, %v", f.Until, err)
	}
}
