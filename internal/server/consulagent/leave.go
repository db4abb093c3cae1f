package consulagent

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/replica"
)

// resignTime returns how long a leaving server tries to give up its vote. It needs the other half of
// the shutdown timeout for leaving gossip and closing.
func resignTime(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return time.Until(deadline) / 2
	}
	return 4 * time.Second // A request to the HTTP API has no deadline.
}

// resign asks the cluster to remove this server's member before the agent leaves gossip. In a
// two-server cluster, the remaining server would have no quorum to remove the member afterwards.
// The last voter keeps its member and its data.
func (a *Agent) resign(ctx context.Context) {
	a.leaving.Store(true)
	n := a.member.Load()
	if n == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, resignTime(ctx))
	defer cancel()
	var err error
	for again := true; again; again = wait.For(ctx, leaderPeriod) {
		if wait.Closed(n.Done()) {
			return
		}
		if !slices.ContainsFunc(n.Raft().Peers, func(p replica.PeerStatus) bool { return !p.Learner }) {
			a.log.Info("this server is the last voter, so it keeps the cluster's data and will become the leader again when it restarts")
			return
		}
		if err = a.removeServer(ctx, a.system, n, n.MemberID()); errors.Is(err, autopilot.ErrOldLeader) {
			_, err = n.Core.Membership.MemberRemove(ctx, a.system, n.MemberID())
		}
		if err == nil {
			return
		}
	}
	a.log.Warn("this server is leaving without giving up its vote", "error", errors.Join(err, context.Cause(ctx)), "hint", "the leader will remove this server if the other servers still have a quorum; otherwise restart this server")
}
