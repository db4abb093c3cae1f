package standby

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/rebuild"
)

// Reseed asks Run to set the copy aside, so that the standby copies the cluster again. Reseed does
// nothing while the standby is following a cluster that has no successor.
func (f *Follower) Reseed(ctx context.Context) (*admintypes.Reseeded, error) {
	o := f.ask(request{ctx: ctx, reseed: true})
	if o.err == nil && o.reseeded == nil {
		return nil, errMember
	}
	return o.reseeded, o.err
}

var errNothingToCopy = fault.New(fault.Unavailable, "there is no cluster to copy")

// reseed executes a request from Reseed.
func (f *Follower) reseed(ctx context.Context) (*admintypes.Reseeded, error) {
	if err := f.await(ctx, connectWait, func(s *admintypes.StandbyStatus) bool { return s.State != admintypes.StateConnecting }); ctx.Err() != nil {
		return nil, err
	}
	s, from := f.Status(), f.dir.From()
	if (s.State == admintypes.StateFollowing || s.State == admintypes.StateCopying) && s.Successor == "" {
		return &admintypes.Reseeded{Cluster: s.Cluster}, nil
	}
	f.mu.Lock()
	from.Members = slices.Concat(from.Members, failover.ParseSuccessor(s.Successor).Endpoints, f.successor)
	f.mu.Unlock()
	next, status, err := current(ctx, f.o.Env, &from, 0)
	if err != nil {
		return nil, fault.Advise(err, errNothingToCopy.WithHint("the standby has kept its copy. To follow a cluster at another address, first restart `holdfast standby run` with that cluster's --endpoints"))
	}
	if s.Successor != "" && status.Cluster == s.Cluster && successorOf(status) != "" {
		return nil, errNothingToCopy.WithHint("the cluster that took over is unreachable at %s; the standby has kept its copy", s.Successor)
	}
	if err := f.close(); err != nil {
		return nil, err
	}
	aside, err := setAside(f.o, next)
	if err != nil {
		return nil, err
	}
	f.replaced = true
	return &admintypes.Reseeded{SetAside: aside, Cluster: status.Cluster}, nil
}

// joinSibling continues a failback. Once another host of the same previous cluster has taken over,
// the standby sets its copy aside in order to join that host. The method returns nil until that
// failover has occurred.
func (f *Follower) joinSibling(ctx context.Context) (*Member, error) {
	from := f.dir.From()
	by := from.Successor(f.Status().Successor)
	sibling := slices.ContainsFunc(by.Endpoints, func(e string) bool { return slices.Contains(from.Siblings, e) })
	// A member that last ran an earlier release has not recorded its siblings, so ask the
	// successor.
	if !sibling && (len(from.Siblings) > 0 || from.Left == 0) {
		return nil, nil
	}
	s, address, _ := by.Locate(ctx, f.o.Env, by.Is)
	if s == nil || s.ReadOnly != nil || !sibling && s.ReplacedMemberOf != admintypes.HexID(from.Left) {
		return nil, nil
	}
	answer, err := api.CreateJoinToken.Call(ctx, by.At(address).Client(f.o.Env), admintypes.TokenRequest{TTL: int64(10 * time.Minute / time.Second)})
	if f.setProblem(problemJoin, err); err != nil {
		return nil, nil
	}
	if err := f.close(); err != nil {
		return nil, err
	}
	aside, err := datadir.SetAside(f.o.Config.DataDir, f.o.Env.Now())
	if err != nil {
		return nil, err
	}
	f.log.Warn("another former member has taken over; joining its cluster", "cluster", s.Cluster, "copy-set-aside", aside)
	return &Member{Join: answer.Token}, failover.MarkJoining(f.o.Config, f.o.Env, from, f.o.Replace)
}

var errNotSetAside = fault.New(fault.Conflict, "the data directory is not a copy that was set aside")

// Salvage turns a copy that was set aside into a separate, read-only cluster, which the caller
// starts. Salvage returns the copy's revision, or 0 if the directory already contains a member.
func Salvage(ctx context.Context, o Options) (revision int64, err error) {
	if !datadir.IsSetAside(o.Config.DataDir) {
		return 0, errNotSetAside.WithHint("run `holdfast standby reseed`, which sets the standby's copy aside and prints its path")
	}
	dir, err := failover.OpenStandby(o.Config, o.Env, nil)
	if errors.Is(err, rebuild.ErrIsMember) {
		return 0, salvageMember(o)
	}
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	if err := dir.CheckStart(ctx); err != nil {
		return 0, err
	}
	restored, err := dir.Salvage()
	if err != nil {
		return 0, err
	}
	return restored.Revision, nil
}

// salvageMember accepts a member that was salvaged before or abandoned.
func salvageMember(o Options) error {
	m, err := failover.InspectMember(o.Config, o.Env)
	switch {
	case err != nil:
		return err
	case !m.Phase().Allows(failover.Salvage):
		return errMember.WithHint("as the directory's owner, start it with `holdfast server` and the same flags")
	case m.Phase() == failover.Abandoned:
		o.Config.Bootstrap.ForceNewCluster = len(m.Members) > 0
		o.Config.Bootstrap.Salvage = true
	}
	return nil
}
