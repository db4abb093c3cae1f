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

// Startup makes a started member ready to serve. It waits for a leader and for the member's
// state, and then publishes the member.
type Startup struct {
	member.Runtime
	Core               *core.Core
	Replica            *replica.Replica
	Stateless          bool // the state could not be opened
	Replaces           bool // the member replaces a lost member
	Addresses          *Addresses
	Serve              func()                      // releases the requests that wait for the member
	Prepare            func(context.Context) error // optional final step
	promotionRequested bool                        // promotion requested but not yet logged
}

// Join blocks until this member is ready or stops. If there is no leader for a while, the member
// starts serving requests that do not need a leader, such as serializable reads.
func (s *Startup) Join() error {
	serving, published, lastLogged := false, false, ""
	stored := s.Replica.Status().Committed
	start, timeout := s.Env.Now(), 5*time.Second+2*time.Duration(s.Config.Raft.Election)
	for {
		began := s.Env.Now()
		err := s.step(&published, timeout)
		if s.Life.Ctx.Err() != nil {
			return context.Cause(s.Life.Ctx)
		}
		waited := s.Env.Now().Sub(start)
		late := waited > 5*time.Duration(s.Config.Raft.Election)
		raft := s.Replica.Status()
		replayed := raft.Applied >= stored || raft.Stalled // until then, a client's watch would be canceled
		if !serving && (err == nil || late && raft.Applied > 0 && replayed) {
			s.Serve()
			serving = true
		}
		if err == nil || errors.Is(err, core.ErrKeyNameTaken) {
			return err
		}
		if err := s.checkReached(waited); err != nil {
			return err
		}
		if late && lastLogged != err.Error() {
			lastLogged = err.Error()
			s.logWaiting(serving, err)
		}
		if late && s.Env.Waiting != nil && s.Replica.Status().LeaderSince.IsZero() {
			s.Env.Waiting("waiting for a quorum; start the other members")
		}
		timeout = nextTimeout(timeout, s.Env.Now().Sub(began))
		pause := member.ClockPeriod
		if published { // Raft works; retry less often, since every attempt is audited
			pause = member.SlowPeriod
		}
		if !wait.For(s.Life.Ctx, pause) {
			return context.Cause(s.Life.Ctx)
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
func (s *Startup) logWaiting(serving bool, err error) {
	text, args := "not ready yet", []any{"error", err}
	if serving {
		text = "not ready yet: serving only requests that do not need other members"
	}
	if f := fault.From(err); f.Hint != "" {
		args = append(args, "hint", f.Hint)
	} else if peers := s.Replica.Status().Peers; len(peers) > 0 && !slices.ContainsFunc(peers, func(p replica.PeerStatus) bool { return !p.ActiveSince.IsZero() }) {
		args = append(args, "hint", "this member is not connected to any peer: start the other members. If `holdfast status` there no longer lists this member, "+
			"move its data directory away and join as a new member. If all members have new addresses, update cluster.members or --initial-cluster, or pass --peers NAME=URL (docs/cluster/membership.md#change-a-members-address)")
	}
	s.Log.Warn(text, args...)
}

var errNotReached = fault.New(fault.Unavailable, "no other member has connected to this member")

// checkReached returns an error if this member was admitted with a join token but no other member
// can reach it. Without this check, the cluster would count the member as down indefinitely.
func (s *Startup) checkReached(waited time.Duration) error {
	if s.Config.Mode != config.ModeServer || waited < bootstrap.JoinTimeout || s.Stateless || reached(s.Replica.Status()) {
		return nil
	}
	return errNotReached.WithHint("this host was admitted as member %s, but no peer connected to %s within %s: open that port between the hosts, "+
		"or set --advertise-host to an address that the peers can reach, and then restart the member to resume the join", admintypes.HexID(s.MemberID()), s.Config.Advertise.Peer, bootstrap.JoinTimeout)
}

// reached reports whether another member has ever connected to this member. A peer can connect even
// while the cluster has no leader to send the state.
func reached(s replica.Status) bool {
	return s.Applied > 0 || !s.LeaderContact.IsZero() || slices.ContainsFunc(s.Peers, func(p replica.PeerStatus) bool { return p.Reaches })
}

// step publishes this member's name and client URLs if it has not done so yet. The method then
// requests promotion, if the member should become a voter, and calls Prepare.
func (s *Startup) step(published *bool, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(s.Life.Ctx, timeout)
	defer cancel()
	if s.Replica.Status().Applied == 0 {
		return errors.New("this member has not received the cluster's state yet")
	}
	if !*published {
		if err := s.Core.Publish(ctx, s.Config.Name, s.Config.Advertise.Client.Strings()); err != nil {
			return err
		}
		*published = true
		s.Log.Info("published local member to cluster through raft", "local-member-id", fmt.Sprintf("%x", s.MemberID()),
			"local-member-attributes", fmt.Sprintf("{Name:%s ClientURLs:%v}", s.Config.Name, s.Config.Advertise.Client.Strings()),
			"cluster-id", fmt.Sprintf("%x", s.ClusterID()))
	}
	if own, ok := s.Addresses.ownEntry(); !ok || own.Learner { // use the applied state; the Raft status lags behind it
		if s.Config.Mode == config.ModeEtcd && !s.Replaces {
			return nil // an admin promotes it
		}
		s.promotionRequested = true
		if _, err := s.Core.Membership.MemberPromote(ctx, member.Self, s.MemberID()); err != nil { // succeeds once this member has caught up
			return err
		}
	}
	if s.promotionRequested { // even if the response to an earlier attempt was lost
		s.promotionRequested = false
		s.Log.Info("promoted to a voting member")
	}
	// The Raft status lags behind the state. Until the Raft status shows this member as a voter,
	// core still rejects requests as if the member were a learner.
	for s.Replica.Status().Learner || s.Core.Learner() {
		if !wait.For(ctx, member.ClockPeriod/10) {
			return ctx.Err()
		}
	}
	if s.Config.Mode == config.ModeEtcd {
		return nil
	}
	if err := s.Addresses.move(ctx, s.Core.Membership); err != nil || s.Prepare == nil {
		return err
	}
	return s.Prepare(ctx)
}
