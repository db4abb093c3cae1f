package core

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// healthInterval is how long members must have been connected to count as healthy.
const healthInterval = 5 * time.Second

// confirmWait is how long to wait for a quorum to confirm that too few members have started. It
// must be shorter than the clients' timeout of 5 seconds.
const confirmWait = time.Second

// checkPeerURLs rejects URLs that are not valid peer addresses.
func checkPeerURLs(list []string) error {
	if len(list) == 0 {
		return ErrBadMemberURLs
	}
	for _, text := range list {
		u, err := url.Parse(text)
		if err != nil || u.Host == "" || u.Path != "" && u.Scheme != "unix" && u.Scheme != "unixs" {
			return ErrBadMemberURLs
		}
		switch u.Scheme {
		case "http", "https":
			if u.Port() == "" {
				return ErrBadMemberURLs
			}
		case "unix", "unixs":
		default:
			return ErrBadMemberURLs
		}
	}
	return nil
}

// Membership is the part of Core that adds, updates and removes members and transfers leadership;
// callers reach it as Core.Membership.
type Membership struct {
	*base
	changeSem    chan struct{} // capacity 1; serializes the changes that this member proposes
	clusterToken string        // used to derive the IDs of new members
	strict       bool          // reject changes that leave too few started or connected members
	pilot        *pilot        // if nil, membership follows etcd's rules

	// BeforeRemoval, if not nil, is called when MemberRemove has passed its checks, and may change
	// the membership itself. It must be set before the member serves requests.
	BeforeRemoval func(ctx context.Context, who policy.Principal, id uint64) error
}

// Members lists the members.
func (m *Membership) Members(ctx context.Context, who policy.Principal, linearizable bool) ([]state.Member, error) {
	if err := m.checkRead(ctx, !linearizable); err != nil {
		return nil, err
	}
	var members []state.Member
	err := m.read(who, func(machine *state.Machine, who policy.Principal) error {
		members = machine.Members()
		return machine.AuthorizeControl(who, policy.MemberList)
	})
	if err != nil {
		m.refused(who, "member list", err)
		return nil, err
	}
	return members, nil
}

// MemberAdd adds a voter or a learner. It returns the new member and the full member list.
func (m *Membership) MemberAdd(ctx context.Context, who policy.Principal, peerURLs []string, learner bool) (state.Member, []state.Member, error) {
	if err := m.beginConf(who, policy.MemberAdd, strings.Join(peerURLs, ",")); err != nil {
		return state.Member{}, nil, err
	}
	if err := checkPeerURLs(peerURLs); err != nil {
		return state.Member{}, nil, err
	}
	added := state.Member{PeerURLs: slices.Clone(peerURLs), Learner: learner}
	added.ID = state.MemberIDAt(peerURLs, m.clusterToken, m.clock().Unix())
	kind := replica.AddVoter
	if learner {
		kind = replica.AddLearner
	}
	members, err := m.changeMembers(ctx, who, kind, state.ConfChange{Op: state.ConfAdd, Member: added})
	return added, members, err
}

// MemberRemove permanently removes a member.
func (m *Membership) MemberRemove(ctx context.Context, who policy.Principal, id uint64) ([]state.Member, error) {
	return m.removeAfter(ctx, who, id, m.BeforeRemoval)
}

// removeAfter removes a member. If the removal passes its checks, it first calls before, which may
// be nil.
func (m *Membership) removeAfter(ctx context.Context, who policy.Principal, id uint64, before func(context.Context, policy.Principal, uint64) error) ([]state.Member, error) {
	if err := m.beginConf(who, policy.MemberRemove, fmt.Sprintf("member %x", id)); err != nil {
		return nil, err
	}
	change := state.ConfChange{Op: state.ConfRemove, Member: state.Member{ID: id}}
	if before != nil {
		ctx, cancel := context.WithTimeout(ctx, m.timeout)
		defer cancel()
		start := m.clock()
		err := m.checkChange(ctx, who, change, m.strict)
		if err == nil {
			err = before(ctx, who, id)
		}
		if err != nil {
			return nil, m.confError(ctx, err, start)
		}
	}
	return m.changeMembers(ctx, who, replica.Remove, change)
}

// MemberUpdate changes a member's peer URLs.
func (m *Membership) MemberUpdate(ctx context.Context, who policy.Principal, id uint64, peerURLs []string) ([]state.Member, error) {
	if err := m.beginConf(who, policy.MemberUpdate, fmt.Sprintf("member %x", id)); err != nil {
		return nil, err
	}
	if err := checkPeerURLs(peerURLs); err != nil {
		return nil, err
	}
	member := state.Member{ID: id, PeerURLs: slices.Clone(peerURLs)}
	return m.changeMembers(ctx, who, replica.Update, state.ConfChange{Op: state.ConfUpdate, Member: member})
}

// MemberPromote promotes a learner to a voter if it has caught up with the leader. The call is
// forwarded to the leader.
func (m *Membership) MemberPromote(ctx context.Context, who policy.Principal, id uint64) ([]state.Member, error) {
	if err := m.beginConf(who, policy.MemberPromote, fmt.Sprintf("member %x", id)); err != nil {
		return nil, err
	}
	s := m.replog.Status()
	switch {
	case s.Self:
		return m.promoteHere(ctx, who, id)
	case s.Leader == 0:
		return nil, ErrNoLeader
	}
	payload := binary.BigEndian.AppendUint64(nil, id)
	if _, err := m.peers.Call(ctx, s.Leader, methodPromote, who.AppendBinary(payload)); err != nil {
		return nil, err
	}
	if err := m.linearize(ctx); err != nil {
		return nil, err
	}
	return m.memberList(), nil
}

func (m *Membership) servePromote(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	who, id, err := m.forwarded(ctx, from, policy.MemberPromote, payload)
	if err != nil {
		return nil, err
	}
	_, err = m.promoteHere(ctx, who, id)
	return nil, err
}

// forwarded decodes a membership request forwarded by another member and checks the permissions of
// the original caller.
func (m *Membership) forwarded(ctx context.Context, from policy.Principal, action policy.Action, payload []byte) (who policy.Principal, id uint64, err error) {
	if err := fromPeer(from); err != nil {
		return who, 0, err
	}
	if len(payload) < 8 {
		return who, 0, errMalformedCall
	}
	who, rest, err := policy.DecodePrincipal(payload[8:])
	if err != nil || len(rest) > 0 {
		return who, 0, errMalformedCall
	}
	return who, binary.BigEndian.Uint64(payload), m.confirmRefusal(ctx, func() error { return m.control(who, action, "") })
}

func (m *Membership) promoteHere(ctx context.Context, who policy.Principal, id uint64) ([]state.Member, error) {
	s := m.replog.Status()
	if !s.Self {
		return nil, ErrNotLeader
	}
	change := state.ConfChange{Op: state.ConfPromote, Member: state.Member{ID: id}}
	if err := m.checkConf(ctx, who, change); err != nil {
		return nil, err
	}
	if !caughtUp(s, id) { // s is from the last Raft tick, and the learner may have caught up since
		if err := m.waitStatus(ctx, &s); err != nil {
			return nil, err
		}
	}
	switch {
	case !s.Self:
		return nil, ErrNotLeader
	case !caughtUp(s, id):
		return nil, ErrLearnerNotReady
	case m.pilot != nil:
		return m.promoteStable(ctx, who, id)
	}
	return m.promoteAndReplace(ctx, who, id)
}

// waitStatus waits until the leader refreshes the status of the other members, which it does at
// every Raft tick.
func (m *Membership) waitStatus(ctx context.Context, s *replica.Status) error {
	for before := s.LeaderContact; s.Self && s.LeaderContact.Equal(before); {
		tick := m.leadership.next()
		if err := m.checkRunning(ctx); err != nil {
			return err
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return ctx.Err()
		}
		*s = m.replog.Status()
	}
	return nil
}

// caughtUp reports whether a member has at least 90% of the leader's log, which is etcd's rule.
func caughtUp(s replica.Status, id uint64) bool {
	for _, p := range s.Peers {
		if p.ID == id {
			return !p.Snapshot && p.Match > 0 && float64(p.Match) >= 0.9*float64(s.Last)
		}
	}
	return false
}

// beginConf checks permissions and then writes to the audit log. It is called before every
// membership change.
func (m *Membership) beginConf(who policy.Principal, action policy.Action, subject string) error {
	if m.stopped.Load() {
		return ErrStopped
	}
	if m.replog.Status().Learner && who.Kind() != policy.System { // a learner may propose its own promotion
		return fault.ErrLearner
	}
	if err := m.control(who, action, ""); err != nil {
		return err
	}
	return m.commitAudit(who, action.String(), subject)
}

func (m *Membership) command(who policy.Principal, change state.ConfChange) state.ConfCommand {
	return state.ConfCommand{Who: m.refresh(who), Change: change, MaxLearners: uint32(max(m.limits.MaxLearners, 0)), Strict: m.strict}
}

// checkConf rejects a change that the state machine would reject, so that it does not enter the
// Raft log.
func (m *Membership) checkConf(ctx context.Context, who policy.Principal, change state.ConfChange) error {
	check := func() error {
		g := m.acquire()
		defer g.release()
		return g.machine.CheckConf(m.command(who, change))
	}
	err := check()
	if !errors.Is(err, state.ErrNotEnoughStarted) {
		return m.confirmRefusal(ctx, check)
	}
	// If too few members have started, a quorum is often unavailable. Return the error without
	// confirmation if no quorum responds.
	confirmCtx, cancel := context.WithTimeout(ctx, confirmWait)
	defer cancel()
	if _, unconfirmed := m.replog.ReadIndex(confirmCtx); unconfirmed != nil {
		return err
	}
	return check()
}

// changeMembers proposes a membership change and waits until it is applied. This member proposes
// one change at a time, and waits while another member's change is in progress.
func (m *Membership) changeMembers(ctx context.Context, who policy.Principal, kind replica.ChangeKind, change state.ConfChange) ([]state.Member, error) {
	return m.proposeChange(ctx, who, kind, change, m.strict)
}

// proposeChange is like changeMembers, but calls checkHealthy only if checkHealth is set.
func (m *Membership) proposeChange(ctx context.Context, who policy.Principal, kind replica.ChangeKind, change state.ConfChange, checkHealth bool) ([]state.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, m.timeout)
	defer cancel()
	select {
	case m.changeSem <- struct{}{}:
		defer func() { <-m.changeSem }()
	case <-ctx.Done():
		return nil, m.confError(ctx, ctx.Err(), m.clock())
	}
	start := m.clock()
	for {
		err := m.changeOnce(ctx, who, kind, change, checkHealth)
		if err == nil {
			return m.memberList(), nil
		}
		if !errors.Is(err, replica.ErrBusy) && !errors.Is(err, replica.ErrDropped) {
			return nil, m.confError(ctx, err, start)
		}
		select { // the change is not in any log, so it is safe to propose again
		case <-m.leadership.next():
		case <-ctx.Done():
			return nil, m.confError(ctx, ctx.Err(), start)
		}
	}
}

func (m *Membership) checkChange(ctx context.Context, who policy.Principal, change state.ConfChange, checkHealth bool) error {
	if err := m.checkConf(ctx, who, change); err != nil || !checkHealth {
		return err
	}
	g := m.acquire()
	defer g.release()
	return m.checkHealthy(g.machine, change)
}

func (m *Membership) changeOnce(ctx context.Context, who policy.Principal, kind replica.ChangeKind, change state.ConfChange, checkHealth bool) error {
	if err := m.checkChange(ctx, who, change, checkHealth); err != nil {
		return err
	}
	command := m.command(who, change)
	command.Proposal = m.proposals.next()
	data, err := state.EncodeConf(command)
	if err != nil {
		return err
	}
	return m.replog.ProposeConf(ctx, replica.Change{Kind: kind, Member: change.Member.ID, Data: data})
}

// confError converts the error of a failed change to etcd's error.
func (m *Membership) confError(ctx context.Context, err error, start time.Time) error {
	if errors.Is(err, context.DeadlineExceeded) && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return m.timeoutError(start, false)
	}
	return err
}

// checkHealthy rejects a change to the voters if too few of them have been connected for
// healthInterval.
func (m *Membership) checkHealthy(machine *state.Machine, change state.ConfChange) error {
	voters, _ := machine.ConfState()
	healthy := m.healthy(voters)
	switch change.Op {
	case state.ConfAdd:
		if _, ok := replacedBy(machine.Members(), change.Member.ID); ok { // a replacement does not grow the cluster
			return nil
		}
		if m.pilot != nil && change.Member.Learner { // Autopilot checks the quorum when it promotes the learner
			return nil
		}
		// The new member counts as unavailable, so the healthy members must form a majority without
		// it.
		if n := len(voters) + 1; n > 2 && healthy < n/2+1 {
			return ErrUnhealthy
		}
	case state.ConfRemove:
		if !slices.Contains(voters, change.Member.ID) || change.Member.ID != m.member && m.connectedSince(change.Member.ID).IsZero() {
			return nil // the member does not contribute to the current quorum
		}
		if left := len(voters) - 1; left > 0 && healthy-1 < 1+left/2 {
			return ErrUnhealthy
		}
	}
	return nil
}

// healthy counts the voters that have been connected for at least healthInterval.
func (m *Membership) healthy(voters []uint64) (n int) {
	since := m.clock().Add(-healthInterval)
	for _, id := range voters {
		if at := m.connectedSince(id); id == m.member || !at.IsZero() && !at.After(since) {
			n++
		}
	}
	return n
}

// connectedSince returns the time since which another member has been connected, or the zero time
// if it is not connected.
func (m *Membership) connectedSince(id uint64) time.Time {
	for _, p := range m.replog.Status().Peers {
		if p.ID == id {
			return p.ActiveSince
		}
	}
	return time.Time{}
}

// MoveLeader transfers leadership to target. This member must be the leader.
func (m *Membership) MoveLeader(ctx context.Context, who policy.Principal, target uint64) error {
	if err := m.beginConf(who, policy.MoveLeader, fmt.Sprintf("member %x", target)); err != nil {
		return err
	}
	s := m.replog.Status()
	if s.Leader != m.member {
		return ErrNotLeader
	}
	err := m.confirmRefusal(ctx, func() error {
		g := m.acquire()
		defer g.release()
		if member, ok := g.machine.Member(target); !ok || member.Learner {
			return ErrBadTransferee
		}
		return nil
	})
	if err != nil {
		return err
	}
	return m.transfer(ctx, target)
}

// transfer transfers leadership to target and waits for it to take effect, up to the request
// timeout.
func (m *Membership) transfer(ctx context.Context, target uint64) error {
	ctx, cancel := context.WithTimeout(ctx, m.timeout)
	defer cancel()
	start := m.clock()
	return m.confError(ctx, m.replog.TransferLeader(ctx, target), start)
}
