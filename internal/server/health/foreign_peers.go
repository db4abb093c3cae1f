package health

import (
	"context"

	"holdfast.dev/holdfast/internal/api/problem"
)

// checkForeignPeers reports a one-member cluster that runs at the address of another cluster's member.
func (m *Monitor) checkForeignPeers(_ context.Context, a *assessment) {
	if host, ok := m.ForeignPeers.Persistent(a.now); ok && len(a.members) == 1 {
		a.Report(problem.OtherCluster, "this is a one-member cluster, but members of another cluster keep contacting it as their peer, most recently from "+host,
			"run `holdfast status` on that host. If this host was rebuilt, it serves a separate store and must join that cluster again")
	}
}
