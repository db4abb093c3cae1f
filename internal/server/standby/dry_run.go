package standby

import (
	"context"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/failover"
)

var errUnfinished = fault.New(fault.Conflict, "an earlier failover was interrupted").WithHint("start the standby to complete or roll back that failover")

// DryRun asks Run for the checks of a failover. It changes neither the standby nor the cluster.
func (f *Follower) DryRun(ctx context.Context, t admintypes.TakeOver) (*admintypes.DryRun, error) {
	o := f.ask(request{ctx: ctx, takeOver: t, dryRun: true})
	if o.err == nil && o.dryRun == nil {
		return nil, errMember
	}
	return o.dryRun, o.err
}

// dryRun executes a request from DryRun. Where takeOver asks the cluster to become read-only, dryRun
// reads the cluster's status to predict the response.
func (f *Follower) dryRun(ctx context.Context, t admintypes.TakeOver) (*admintypes.DryRun, error) {
	if err := f.check(ctx, &attempt{TakeOver: t}); err != nil {
		return nil, err
	}
	from := f.dir.From()
	cluster, _, err := from.Locate(ctx, f.o.Env, func(s *admintypes.Status) bool { return from.Is(s) && s.Leader != "" })
	switch {
	case ctx.Err() != nil:
		return nil, errCanceled
	case cluster == nil && failover.Refused(err):
		return nil, fault.Advise(err, errNotLost.WithHint("fix the cause or stop the cluster's members, and try again"))
	case cluster == nil && !t.Lost:
		return nil, f.adviseLost(fmt.Errorf("%w: no member with a leader responds", errNotAnswering))
	case cluster != nil && successorOf(cluster) != "" && !f.dir.IsOwn(successorOf(cluster)):
		return nil, failover.ErrSucceeded.WithHint("the new cluster is at %s", successorOf(cluster))
	case cluster != nil:
		if err := f.dir.CheckAccepted(); err != nil {
			return nil, err
		}
	}
	complete := cluster != nil && f.connected(ctx) == nil
	s := f.Status()
	d := &admintypes.DryRun{DryRun: true, Former: s.Cluster, Revision: s.Revision, Complete: complete, Diverged: s.State == admintypes.StateDiverged, CodeChecked: t.Code != ""}
	if !complete {
		d.Covered = s.Covered
	}
	if cluster != nil {
		d.Advice = slices.DeleteFunc(cluster.Advice, func(a admintypes.StatusNeed) bool { return a.Reason != problem.AgentUnenrolled.Reason })
	}
	return d, nil
}
