package health

import (
	"encoding/json"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/problem"
)

func TestAuditNeeds(t *testing.T) {
	t.Parallel()
	if got := auditNeeds("a", nil); len(got) != 0 {
		t.Errorf("%+v", got)
	}
	report, err := json.Marshal(memberReport{Version: "1", Audit: &auditReport{Late: 90, Pending: 12, Full: 71, Missed: 3}})
	if err != nil {
		t.Fatal(err)
	}
	r, err := decodeReport(report)
	if err != nil {
		t.Fatal(err)
	}
	got := auditNeeds("a", r.Audit)
	if len(got) != 2 || got[0].Reason != problem.AuditLate.Reason || got[1].Reason != problem.AuditMissed.Reason ||
		!strings.Contains(got[0].What, "12 events are pending, the oldest for 1m30s. The audit log is at 71% of its size limit") || !strings.HasPrefix(got[1].What, "3 audit events") {
		t.Errorf("%+v", got)
	}
}
