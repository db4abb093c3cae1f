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

// arrival brings a started member to the point where it serves: it waits for a leader and for the member's own state, and publishes the member.
type arrival struct {
	config    *config.Config
	now       func() time.Time
	disk      *disk
	core      *core.Core
	replica   *replica.Replica
	addresses *addresses
	clients   *clientSide
	life      *lifetime
	stateless bool                        // the state could not be opened at this start
	prepare   func(context.Context) error // the last step; nil: there is none
	asked     bool                        // for a promotion, whose result is not logged yet
}

// join repeats step until this member is ready. If there is no leader for a while, the member serves requests that need none, such as
// serializable reads.
func (a *arrival) join() error {
	serving, published, said := false, false, ""
	start, patience := a.now(), 5*time.Second+2*a.config.Raft.Election
	for {
		began := a.now()
		err := a.step(&published, patience)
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
		if err := a.leftOut(waited); err != nil {
			return err
		}
		if late && said != err.Error() {
			said = err.Error()
			a.logWaiting(serving, err)
		}
		patience = nextPatience(patience, a.now().Sub(began))
		pause := clockPeriod
		if published { // the log works, so wait longer between attempts: each of them is in the audit record
			pause = slowPeriod
		}
		select {
		case <-a.life.ctx.Done():
			return context.Cause(a.life.ctx)
		case <-time.After(pause):
		}
	}
}

// nextPatience is how long the next attempt may take. An attempt makes a dozen writes and reads one after the other: where each takes a
// second, it needs more time than where a missing leader is the reason, and every attempt begins anew.
func nextPatience(patience, took time.Duration) time.Duration {
	if took < patience {
		return patience
	}
	return min(2*patience, bootstrap.JoinPatience)
}

// logWaiting logs why a started member is not ready yet.
func (a *arrival) logWaiting(serving bool, err error) {
	text, args := "not ready yet", []any{"error", err}
	if serving {
		text = "not ready yet: only requests that this member can answer alone are served"
	}
	if f := fault.From(err); f.Hint != "" {
		args = append(args, "hint", f.Hint)
	} else if peers := a.replica.Status().Peers; len(peers) > 0 && !slices.ContainsFunc(peers, func(p replica.PeerStatus) bool { return !p.ActiveSince.IsZero() }) {
		args = append(args, "hint", "this member is connected to no other one: start the others. If they run, see with `holdfast status` on one of them whether this member "+
			"is still in the list. If it was removed, move its data directory away and join as a new member. If all members have new addresses, "+
			"say where another one is: --peers NAME=URL, under `holdfast etcd` --initial-cluster")
	}
	a.life.log.Warn(text, args...)
}

var errLeftOut = fault.New(fault.Unavailable, "no member of the cluster has reached this one")

// leftOut returns an error if a member was admitted with a token but no other member can reach it. Otherwise the cluster would count it as a
// member that is down, for ever.
func (a *arrival) leftOut(waited time.Duration) error {
	s := a.replica.Status()
	if a.config.Mode != config.ModeServer || waited < bootstrap.JoinPatience || a.stateless || reached(s) {
		return nil
	}
	return errLeftOut.WithHint("it was admitted as member %s, but nobody has connected to %s within %s: open that port between the hosts, "+
		"or say with --advertise-host where this host is reached, and start it again; it goes on where it was", HexID(a.disk.store.Member()), a.config.Advertise.Peer, bootstrap.JoinPatience)
}

// reached reports whether another member has ever reached this one. It is also reached while the cluster has no leader, who would send it
// the state.
func reached(s replica.Status) bool {
	return s.Applied > 0 || !s.LeaderContact.IsZero() || slices.ContainsFunc(s.Peers, func(p replica.PeerStatus) bool { return p.Reaches })
}

// step publishes this member's name and client URLs, once. Then it has the member promoted, if it is to be a voter, and calls prepare.
func (a *arrival) step(published *bool, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(a.life.ctx, patience)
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
	if own, ok := a.addresses.ownEntry(); !ok || own.Learner { // as it is applied: the log's status is behind it
		if a.config.Mode == config.ModeEtcd && !a.disk.info.Replaces {
			return nil // an admin promotes it
		}
		a.asked = true
		if _, err := a.core.Membership.MemberPromote(ctx, system, a.disk.store.Member()); err != nil { // the leader agrees once it has caught up
			return err
		}
	}
	if a.asked { // also if the answer of an earlier attempt was lost
		a.asked = false
		a.life.log.Info("promoted to a voting member")
	}
	// The log's status is behind the state: until it says that this member votes, core refuses requests as a learner does.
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
