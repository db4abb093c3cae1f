package health

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
)

func TestStandbyIsAssessedLikeAMember(t *testing.T) {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	cert := &x509.Certificate{NotBefore: start, NotAfter: start.AddDate(0, 0, 30)}
	keys := []admintypes.SealProblem{{Reason: problem.RecoveryCodeMissing.Reason, Text: "no code"}}
	if s := AssessStandby(admintypes.StandbyStatus{}, keys, cert, start.AddDate(0, 0, 21)); len(s.Problems) != 0 || len(s.Advice) != 1 {
		t.Errorf("got %+v, want only the advice about the recovery code", s)
	}
	keys = []admintypes.SealProblem{{Reason: problem.KeyProviderUnavailable.Reason, Text: "no provider", Hint: "start it"}}
	s := AssessStandby(admintypes.StandbyStatus{}, keys, cert, start.AddDate(0, 0, 26))
	if len(s.Problems) != 2 || s.Problems[0] != "no provider; start it" || !strings.Contains(s.Problems[1], "has not been renewed") {
		t.Errorf("got the problems %q, want the provider and the overdue renewal", s.Problems)
	}
}
