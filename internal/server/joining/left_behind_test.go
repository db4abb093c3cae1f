package joining_test

import (
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestMembersThatWereBothForcedReportEachOther(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for name, start := range map[string]func(*testing.T) []*inprocess.Member{
		"server": func(t *testing.T) []*inprocess.Member { return inprocess.StartServers(t, 2) },
		"etcd": func(t *testing.T) []*inprocess.Member {
			members := inprocess.NewEtcd(t, 2)
			inprocess.Start(members...)
			return members
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := start(t)
			for _, m := range members {
				m.Stop()
				m.Config.Join, m.Config.Bootstrap.ForceNewCluster = "", true
			}
			members[0].Start()
			members[0].Stop()
			members[1].Start()
			members[0].Start()
			reports := func(m *inprocess.Member) bool {
				s, err := m.Node.Status(t.Context(), member.Self)
				return err == nil && slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool { return n.Reason == problem.CopyRunning.Reason })
			}
			testkit.Until(t, "both report it", func() bool { return reports(members[0]) && reports(members[1]) })
			members[1].Stop()
			testkit.Until(t, "the report ends", func() bool { return !reports(members[0]) })
		})
	}
}
