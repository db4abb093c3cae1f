package joining

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Startup makes a started member ready to serve. startup waits for a leader and for the member's
// state, and then publishes the member.
type Startup struct {
	*member.Member
	Addresses          *Addresses
	Serve              func()                      // releases the requests that wait for the member
	Prepare            func(context.Context) error // optional final step
	promotionRequested bool                        // promotion requested but not yet logged
}

// Join repeats step until this member is ready. If there is no leader for a while, the member
// starts serving requests that do not need a leader, such as serializable reads.
func (a *Startup) Join() error {
	serving, published, lastLogged := false, false, ""
	start, timeout := a.Env.Now(), 5*time.Second+2*a.Config.Raft.Election
	for {
		began := a.Env.Now()
		err := a.step(&published, timeout)
		if a.Life.Ctx.Err() != nil {
			return context.Cause(a.Life.Ctx)
		}
		waited := a.Env.Now().Sub(start)
		late := waited > 5*a.Config.Raft.Election
		if !serving && (err == nil || late && a.Replica.Status().Applied > 0) {
			a.Serve()
			serving = true
		}
		if err == nil || errors.Is(err, core.ErrKeyNameTaken) {
			return err
		}
		if err := a.checkReached(waited); err != nil {
			return err
		}
		if late && lastLogged != err.Error() {
			lastLogged = err.Error()
			a.logWaiting(serving, err)
		}
		timeout = nextTimeout(timeout, a.Env.Now().Sub(began))
		pause := member.ClockPeriod
		if published { // Raft works; retry less often, since every attempt is audited
			pause = member.SlowPeriod
		}
		select {
		case <-a.Life.Ctx.Done():
			return context.Cause(a.Life.Ctx)
		case <-time.After(pause):
		}
	}
}

// nextTimeout returns the timeout for the next attempt, which doubles after an attempt times out.
// Each attempt starts from scratch and makes about a dozen sequential reads and writes, so a slow
// cluster needs more than the initial timeout.
func nextTimeout(timeout, took time.Duration) time.Duration {
	if took < timeout {
		return timeout
	}
	return min(2*timeout, bootstrap.JoinTimeout)
}

// logWaiting logs why a started member is not ready yet.
func (a *Startup) logWaiting(serving bool, err error) {
	text, args := "not ready yet", []any{"error", err}
	if serving {
		text = "not ready yet: serving only requests that do not need other members"
	}
	if f := fault.From(err); f.Hint != "" {
		args = append(args, "hint", f.Hint)
	} else if peers := a.Replica.Status().Peers; len(peers) > 0 && !slices.ContainsFunc(peers, func(p replica.PeerStatus) bool { return !p.ActiveSince.IsZero() }) {
		args = append(args, "hint", "this member is not connected to any peer: start the other members. If they are running, run `holdfast status` on one of them to check that this member "+
			"is still listed. If it was removed, move its data directory away and join as a new member. If all members have new addresses, "+
			"specify the address of a peer with --peers NAME=URL (--initial-cluster under `holdfast etcd`)")
	}
	a.Log.Warn(text, args...)
}

var errNotReached = fault.New(fault.Unavailable, "no other member has connected to this member")

// checkReached returns an error if this member was admitted with a join token but no other member
// can reach it. Without this check, the cluster would count the member as down indefinitely.
func (a *Startup) checkReached(waited time.Duration) error {
	s := a.Replica.Status()
	if a.Config.Mode != config.ModeServer || waited < bootstrap.JoinTimeout || a.Stateless || reached(s) {
		return nil
	}
	return errNotReached.WithHint("this host was admitted as member %s, but no peer connected to %s within %s: open that port between the hosts, "+
		"or set --advertise-host to an address that the peers can reach, and then restart the member to resume the join", admintypes.HexID(a.MemberID()), a.Config.Advertise.Peer, bootstrap.JoinTimeout)
}

// reached reports whether another member has ever connected to this member. A peer can connect even
// while the cluster has no leader to send the state.
func reached(s replica.Status) bool {
	return s.Applied > 0 || !s.LeaderContact.IsZero() || slices.ContainsFunc(s.Peers, func(p replica.PeerStatus) bool { return p.Reaches })
}

// step publishes this member's name and client URLs if it has not done so yet. The method then
// requests promotion, if the member should become a voter, and calls prepare.
func (a *Startup) step(published *bool, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(a.Life.Ctx, timeout)
	defer cancel()
	if a.Replica.Status().Applied == 0 {
		return errors.New("this member has not received the cluster's state yet")
	}
	if !*published {
		if err := a.Core.Publish(ctx, a.Config.Name, a.Config.Advertise.Client.Strings()); err != nil {
			return err
		}
		*published = true
		a.Log.Info("published local member to cluster through raft", "local-member-id", fmt.Sprintf("%x", a.MemberID()),
			"local-member-attributes", fmt.Sprintf("{Name:%s ClientURLs:%v}", a.Config.Name, a.Config.Advertise.Client.Strings()),
			"cluster-id", fmt.Sprintf("%x", a.ClusterID()))
	}
	if own, ok := a.Addresses.ownEntry(); !ok || own.Learner { // use the applied state; the Raft status lags behind it
		if a.Config.Mode == config.ModeEtcd && !a.Info.Replaces {
			return nil // an admin promotes it
		}
		a.promotionRequested = true
		if _, err := a.Core.Membership.MemberPromote(ctx, member.Self, a.MemberID()); err != nil { // succeeds once this member has caught up
			return err
		}
	}
	if a.promotionRequested { // even if the response to an earlier attempt was lost
		a.promotionRequested = false
		a.Log.Info("promoted to a voting member")
	}
	// The Raft status lags behind the state. Until the Raft status shows this member as a voter,
	// core still rejects requests as if the member were a learner.
	for a.Replica.Status().Learner || a.Core.Learner() {
		if !wait.For(ctx, member.ClockPeriod/10) {
			return ctx.Err()
		}
	}
	if a.Config.Mode == config.ModeEtcd {
		return nil
	}
	if err := a.Addresses.move(ctx); err != nil || a.Prepare == nil {
		return err
	}
	return a.Prepare(ctx)
}
