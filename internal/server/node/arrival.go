package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
)

// startup makes a started member ready to serve. startup waits for a leader and for the member's
// state, and then publishes the member.
type startup struct {
	config             *config.Config
	now                func() time.Time
	disk               *disk
	core               *core.Core
	replica            *replica.Replica
	addresses          *addresses
	clients            *clientSide
	life               *lifetime
	stateless          bool                        // the state could not be opened at startup
	prepare            func(context.Context) error // optional final step
	promotionRequested bool                        // promotion requested but not yet logged
}

// join repeats step until this member is ready. If there is no leader for a while, the member
// starts serving requests that do not need a leader, such as serializable reads.
func (a *startup) join() error {
	serving, published, lastLogged := false, false, ""
	start, timeout := a.now(), 5*time.Second+2*a.config.Raft.Election
	for {
		began := a.now()
		err := a.step(&published, timeout)
		if a.life.ctx.Err() != nil {
			return context.Cause(a.life.ctx)
		}
		waited := a.now().Sub(start)
		late := waited > 5*a.config.Raft.Election
		if !serving && (err == nil || late && a.replica.Status().Applied > 0) {
			a.clients.serve()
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
		timeout = nextTimeout(timeout, a.now().Sub(began))
		pause := clockPeriod
		if published { // Raft works; retry less often, since every attempt is audited
			pause = slowPeriod
		}
		select {
		case <-a.life.ctx.Done():
			return context.Cause(a.life.ctx)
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
func (a *startup) logWaiting(serving bool, err error) {
	text, args := "not ready yet", []any{"error", err}
	if serving {
		text = "not ready yet: serving only requests that do not need other members"
	}
	if f := fault.From(err); f.Hint != "" {
		args = append(args, "hint", f.Hint)
	} else if peers := a.replica.Status().Peers; len(peers) > 0 && !slices.ContainsFunc(peers, func(p replica.PeerStatus) bool { return !p.ActiveSince.IsZero() }) {
		args = append(args, "hint", "this member is not connected to any peer: start the other members. If they are running, run `holdfast status` on one of them to check that this member "+
			"is still listed. If it was removed, move its data directory away and join as a new member. If all members have new addresses, "+
			"specify the address of a peer with --peers NAME=URL (--initial-cluster under `holdfast etcd`)")
	}
	a.life.log.Warn(text, args...)
}

var errNotReached = fault.New(fault.Unavailable, "no other member has connected to this member")

// checkReached returns an error if this member was admitted with a join token but no other member
// can reach it. Without this check, the cluster would count the member as down indefinitely.
func (a *startup) checkReached(waited time.Duration) error {
	s := a.replica.Status()
	if a.config.Mode != config.ModeServer || waited < bootstrap.JoinTimeout || a.stateless || reached(s) {
		return nil
	}
	return errNotReached.WithHint("this host was admitted as member %s, but no peer connected to %s within %s: open that port between the hosts, "+
		"or set --advertise-host to an address that the peers can reach, and then restart the member to resume the join", HexID(a.disk.store.Member()), a.config.Advertise.Peer, bootstrap.JoinTimeout)
}

// reached reports whether another member has ever connected to this member. A peer can connect even
// while the cluster has no leader to send the state.
func reached(s replica.Status) bool {
	return s.Applied > 0 || !s.LeaderContact.IsZero() || slices.ContainsFunc(s.Peers, func(p replica.PeerStatus) bool { return p.Reaches })
}

// step publishes this member's name and client URLs if it has not done so yet. The method then
// requests promotion, if the member should become a voter, and calls prepare.
func (a *startup) step(published *bool, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(a.life.ctx, timeout)
	defer cancel()
	if a.replica.Status().Applied == 0 {
		return errors.New("this member has not received the cluster's state yet")
	}
	if !*published {
		if err := a.core.Publish(ctx, a.config.Name, a.config.Advertise.Client.Strings()); err != nil {
			return err
		}
		*published = true
		a.life.log.Info("published local member to cluster through raft", "local-member-id", fmt.Sprintf("%x", a.disk.store.Member()),
			"local-member-attributes", fmt.Sprintf("{Name:%s ClientURLs:%v}", a.config.Name, a.config.Advertise.Client.Strings()),
			"cluster-id", fmt.Sprintf("%x", a.disk.store.Cluster()))
	}
	if own, ok := a.addresses.ownEntry(); !ok || own.Learner { // use the applied state; the Raft status lags behind it
		if a.config.Mode == config.ModeEtcd && !a.disk.info.Replaces {
			return nil // an admin promotes it
		}
		a.promotionRequested = true
		if _, err := a.core.Membership.MemberPromote(ctx, system, a.disk.store.Member()); err != nil { // succeeds once this member has caught up
			return err
		}
	}
	if a.promotionRequested { // even if the response to an earlier attempt was lost
		a.promotionRequested = false
		a.life.log.Info("promoted to a voting member")
	}
	// The Raft status lags behind the state. Until the Raft status shows this member as a voter,
	// core still rejects requests as if the member were a learner.
	for a.replica.Status().Learner || a.core.Learner() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(clockPeriod / 10):
		}
	}
	if a.config.Mode == config.ModeEtcd {
		return nil
	}
	if err := a.addresses.move(ctx); err != nil || a.prepare == nil {
		return err
	}
	return a.prepare(ctx)
}
