package inprocess

import (
	"fmt"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Embedder is a *Member, or a type that embeds one.
type Embedder interface{ embedded() *Member }

func (m *Member) embedded() *Member { return m }

// Start starts all voters of a cluster, and waits until they are ready and have settled.
func Start[M Embedder](voters ...M) {
	voters[0].embedded().T.Helper()
	for _, m := range voters {
		m.embedded().Launch()
	}
	for _, m := range voters {
		m.embedded().AwaitReady()
	}
	Settle(voters...)
}

// Settle waits until the given members are the only voters of their cluster, and those that are
// running have reached a clustertest.Agreement. It returns the leader.
func Settle[M Embedder](voters ...M) (leader M) {
	t := voters[0].embedded().T
	t.Helper()
	testkit.Eventually(t, "the cluster has settled", clustertest.Agreement(len(voters), func() (views []clustertest.View, err error) {
		for _, voter := range voters {
			m := voter.embedded()
			if m.Node == nil && m.Agent == nil {
				continue
			}
			v, err := m.view()
			if err != nil {
				return nil, err
			}
			if views = append(views, v); v.Self == v.Leader {
				leader = voter
			}
		}
		return views, nil
	}))
	return leader
}

// view reads the member's state directly, so it needs no credentials and adds nothing to the
// metrics of requests.
func (m *Member) view() (v clustertest.View, err error) {
	select {
	case <-m.running().Stopping():
		return v, testkit.Permanent(fmt.Errorf("%s has exited: %s", m.Config.Name, ErrorText(m.Wait())))
	default:
	}
	n := m.Node
	if m.Agent != nil {
		n = m.Agent.Member()
	}
	if n == nil {
		return v, fmt.Errorf("%s is not a member of a cluster", m.Config.Name)
	}
	ctx, who := m.T.Context(), policy.NewSystem("test")
	s, err := n.Core.Status(ctx, who)
	if err != nil {
		return v, err
	}
	v = clustertest.View{
		Self: admintypes.HexID(s.Header.Member), Leader: admintypes.HexID(s.Leader), Applied: s.AppliedIndex,
		Level: s.FeatureLevel, Raising: s.Upgrade.Level != 0 && s.Upgrade.Until.IsZero(),
	}
	members, err := n.Core.Membership.Members(ctx, who, false)
	for _, member := range members {
		if !member.Learner {
			v.Voters = append(v.Voters, admintypes.HexID(member.ID))
		}
	}
	return v, err
}
