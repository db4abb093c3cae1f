package health_test

import (
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestUnreadableRowIsAProblem(t *testing.T) {
	t.Parallel()
	m := inprocess.StartServers(t, 1)[0]
	space := caspace.Space{Core: m.Node.Core, System: member.Self}
	for row, reason := range map[string]string{"backup/schedule": "backup-fails", "standby/b": "standby-missing", "succession": "former-cluster"} {
		testkit.Check(t, space.Write(t.Context(), []byte(row), []byte("{")))
		s, err := m.Node.Status(t.Context(), member.Self)
		testkit.Check(t, err)
		if !slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool {
			return n.Reason == reason && strings.HasPrefix(n.What, "cannot read")
		}) {
			t.Errorf("with an invalid row %s, the problems are %+v, want %s", row, s.Needs, reason)
		}
	}
}
