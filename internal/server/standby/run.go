package standby

import (
	"context"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/server/rebuild"
)

// Member is the member that owns the data directory when Run returns.
type Member struct {
	Node *node.Node // the running member, or nil if the caller must start it
	Join string     // if not empty, the member's join token
}

// Run runs the standby until the data directory belongs to a member, and returns that member. Run
// returns nil if ctx is canceled first. Run calls ready once the standby has started.
func Run(ctx context.Context, o Options, ready func()) (*Member, error) {
	o.Env = o.Env.Starting(ctx)
	for {
		f, err := datadir.Await(ctx, o.Env.Log, func() (*Follower, error) { return New(o) })
		if errors.Is(err, rebuild.ErrIsMember) {
			start, err := checkMember(ctx, o)
			if err != nil {
				return nil, err
			}
			if start {
				o.Env.Log.Info("the data directory belongs to a member; starting that member", "data-dir", o.Config.DataDir)
				return &Member{}, nil
			}
			o.From = nil
			continue
		}
		if errors.Is(err, context.Canceled) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		if err := errors.Join(f.dir.KeepReplace(o.Replace), f.dir.ServeSeal(ctx)); err != nil {
			return nil, errors.Join(err, f.close())
		}
		f.dir.Keys().Start()
		stop := f.control(ctx)
		ready()
		m, err := f.Run(ctx)
		stop()
		if !errors.Is(err, errSetAside) {
			return m, err
		}
		o.From = nil
	}
}

var errNoSuccessor = fault.New(fault.Conflict, "no other running cluster was found for this member to follow")

// Resolve finds the cluster to follow for a standby that replaces a member. The left argument is
// the ID of that member's cluster, and siblings lists the client URLs of its members.
func Resolve(ctx context.Context, env member.Env, from *failover.RemoteCluster, left uint64, siblings []string) (*failover.RemoteCluster, error) {
	next, s, err := current(ctx, env, from, left)
	if err != nil {
		return nil, fault.Advise(err, errNoSuccessor.WithHint("nothing was changed. Specify the cluster to follow with --endpoints. "+
			"If that cluster rejects this host's certificate, run `holdfast cert issue admin --name NAME` there and pass the files with --cacert, --cert and --key"))
	}
	if left != 0 && failover.ParseSuccessor(successorOf(s)).Cluster == left {
		return nil, errNoSuccessor.WithHint("this member's cluster has taken over from cluster %s; nothing was changed", s.Cluster)
	}
	if failedBack(s, left, siblings) {
		env.Log.Warn("the failback is already complete, so this host becomes a standby instead of joining the cluster", "cluster", s.Cluster,
			"hint", "to make this host a member, stop the standby, move its data directory away, and run `holdfast server --join-file TOKEN`")
	}
	next.Left, next.Siblings = left, siblings
	return next, nil
}

// failedBack reports whether the cluster that sent s resulted from a failback of the cluster with
// the ID left. A failback is detected if the sending cluster runs on a host of the cluster left and
// a different cluster was active in the meantime.
func failedBack(s *admintypes.Status, left uint64, siblings []string) bool {
	return s.Succeeds(left) && s.TookOverFrom[len(s.TookOverFrom)-1] != admintypes.HexID(left) &&
		slices.ContainsFunc(s.ClientURLs(), func(u string) bool { return slices.Contains(siblings, u) })
}

// successorOf returns the name of the cluster that has taken over from the cluster that sent s.
func successorOf(s *admintypes.Status) string {
	if s.ReadOnly == nil {
		return ""
	}
	return s.ReadOnly.Successor
}

// maxTakeOvers limits the length of the chain of successors that current follows.
const maxTakeOvers = 8

// current finds the cluster to follow: the cluster at the addresses in from, or its last reachable
// successor. The function skips the cluster with the ID except.
func current(ctx context.Context, env member.Env, from *failover.RemoteCluster, except uint64) (*failover.RemoteCluster, *admintypes.Status, error) {
	other := func(s *admintypes.Status) bool { return s.Cluster != admintypes.HexID(except) }
	s, address, err := from.Locate(ctx, env, func(s *admintypes.Status) bool { return other(s) && successorOf(s) == "" })
	if err != nil {
		s, address, err = from.Locate(ctx, env, other)
	}
	if err != nil {
		return nil, nil, err
	}
	for range maxTakeOvers {
		by := from.Successor(successorOf(s))
		next, at, err := by.Locate(ctx, env, func(s *admintypes.Status) bool { return other(s) && by.Is(s) })
		if err != nil {
			break
		}
		s, address = next, at
	}
	found := from.Successor(address + " (cluster " + s.Cluster + ")")
	found.Members = s.ClientURLs()
	return found, s, nil
}

// setAside moves the contents of the data directory aside and creates an empty standby in their
// place. Once the data has moved, its new path is returned even if a later step fails.
func setAside(o Options, from *failover.RemoteCluster) (string, error) {
	aside, err := datadir.SetAside(o.Config.DataDir, o.Env.Now())
	if err != nil {
		return aside, err
	}
	o.Env.Log.Warn("moved the previous data aside; delete it when you no longer need it", "path", aside)
	dir, err := failover.OpenStandby(o.Config, o.Env, from)
	if err != nil {
		return aside, err
	}
	return aside, errors.Join(dir.KeepConfig(o.Config), dir.Close())
}
