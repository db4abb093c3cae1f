package health_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestEveryMemberReportsClocksThatRejectNewCertificates(t *testing.T) {
	t.Parallel()
	memberID := regexp.MustCompile(` \([0-9a-f]+\)`)
	var clocks [3]inprocess.Clock
	var members []*inprocess.Member
	for i := range clocks {
		members = append(members, inprocess.NewServer(t, fmt.Sprint("m", i)))
		members[i].Env.Now = clocks[i].Now
	}
	inprocess.FormCluster(members...)
	for _, step := range []struct {
		member int
		by     time.Duration
		want   string
	}{
		{1, 4 * time.Minute, ""},
		{2, 7 * time.Minute, "the clock of m0 is 7m0s behind the clock of m2"},
		{0, 10 * time.Minute, "the clock of m1 is 6m0s behind the clock of m0"},
		{1, 2 * time.Minute, ""},
	} {
		clocks[step.member].Advance(step.by)
		for _, m := range members {
			testkit.Eventually(t, "the status shows the clocks", func() error {
				s, err := m.Node.Status(t.Context(), member.Self)
				if err != nil {
					return err
				}
				var got string
				if i := slices.IndexFunc(s.Needs, func(n admintypes.StatusNeed) bool { return n.Reason == "clock-skew" }); i >= 0 {
					got, _, _ = strings.Cut(memberID.ReplaceAllString(s.Needs[i].What, ""), ",")
				}
				if got != step.want {
					return fmt.Errorf("%s reports %q, want %q", m.Config.Name, got, step.want)
				}
				return nil
			})
		}
	}
}
