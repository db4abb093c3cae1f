package core

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file carries out the decisions of package autopilot. Promotions are still initiated through
// MemberPromote.

var errNoAutopilot = fault.New(fault.Unsupported, "Autopilot is available only on servers started with `holdfast consul agent`")

// pilot holds the Autopilot state of Membership.
type pilot struct {
	initial  autopilot.Config // from this member's configuration files
	deciding chan struct{}    // capacity 1; held from a decision until its changes are applied

	mu     sync.Mutex
	gossip autopilot.Gossip
	term   uint64             // term in which sample was taken
	sample []autopilot.Server // server health as of the last RunAutopilot
}

func newPilot(initial *autopilot.Config) *pilot {
	if initial == nil {
		return nil
	}
	return &pilot{initial: *initial, deciding: make(chan struct{}, 1)}
}

// survey returns this member's view of the cluster. Last contact and health are available only on
// the leader.
func (m *Membership) survey() (c autopilot.Cluster, leads bool, err error) {
	if m.pilot == nil {
		return c, false, errNoAutopilot
	}
	s := m.replog.Status()
	c = autopilot.Cluster{Term: s.Term, Committed: s.Committed, Now: m.clock(), Election: m.election}
	if c.Config, err = m.storedAutopilot(); err != nil {
		return c, false, err
	}
	members := m.memberList()

	m.pilot.mu.Lock()
	defer m.pilot.mu.Unlock()
	c.Expect = m.pilot.gossip.Expect
	for _, member := range members {
		server := autopilot.Server{
			ID: member.ID, Name: member.Name, Address: rpcAddress(member.PeerURLs), Voter: !member.Learner, Leader: member.ID == s.Leader,
			Left: slices.Contains(m.pilot.gossip.Left, member.Name),
		}
		if member.ID == m.member {
			server.Answered, server.Index = true, s.Last
		} else if i := slices.IndexFunc(s.Peers, func(p replica.PeerStatus) bool { return p.ID == member.ID }); i >= 0 {
			p := &s.Peers[i]
			connected := !p.ActiveSince.IsZero()
			server.Answered, server.Receiving = p.Answered && connected, p.Snapshot && connected
			server.Silent, server.Index = p.Silent, p.Match
		}
		c.Servers = append(c.Servers, server)
	}
	if m.pilot.term != s.Term {
		m.pilot.term, m.pilot.sample = s.Term, nil
	}
	if s.Self {
		c.Assess(m.pilot.sample)
	}
	return c, s.Self, nil
}

// surveyAsLeader is like survey, but first confirms with a quorum that this member is still the
// leader.
func (m *Membership) surveyAsLeader(ctx context.Context) (autopilot.Cluster, error) {
	if err := m.linearize(ctx); err != nil {
		return autopilot.Cluster{}, err
	}
	c, leads, err := m.survey()
	if err == nil && !leads {
		err = ErrNotLeader
	}
	return c, err
}

// decide applies the changes that choose returns. Decisions are serialized so that each decision
// sees the result of the previous decision.
func (m *Membership) decide(ctx context.Context, who policy.Principal, choose func(*autopilot.Cluster) ([]autopilot.Change, error)) error {
	select {
	case m.pilot.deciding <- struct{}{}:
		defer func() { <-m.pilot.deciding }()
	case <-ctx.Done():
		return ctx.Err()
	}
	c, err := m.surveyAsLeader(ctx)
	if err != nil {
		return err
	}
	changes, err := choose(&c)
	if err != nil {
		return err
	}
	for _, change := range changes {
		if err := m.applyAutopilotChange(ctx, who, change); err != nil {
			return err
		}
	}
	return nil
}

func (m *Membership) applyAutopilotChange(ctx context.Context, who policy.Principal, change autopilot.Change) error {
	s := change.Server
	member := state.Member{ID: s.ID}
	if change.Promote {
		_, err := m.changeMembers(ctx, who, replica.AddVoter, state.ConfChange{Op: state.ConfPromote, Member: member})
		return err
	}
	if err := m.beginConf(who, policy.MemberRemove, fmt.Sprintf("member %x", s.ID)); err != nil {
		return err
	}
	// Autopilot has already checked the quorum based on Raft contact, so skip etcd's check, which
	// counts connections.
	if _, err := m.proposeChange(ctx, who, replica.Remove, state.ConfChange{Op: state.ConfRemove, Member: member}, false); err != nil {
		return fmt.Errorf("failed to remove server %q: %w", s.Name, err)
	}
	m.log.Info("removed a server", "server", s.Name, "address", s.Address, "member", fmt.Sprintf("%x", s.ID), "reason", change.Reason)
	return nil
}

// promoteStable promotes a learner that has caught up, if Autopilot allows it.
func (m *Membership) promoteStable(ctx context.Context, who policy.Principal, id uint64) ([]state.Member, error) {
	err := m.decide(ctx, who, func(c *autopilot.Cluster) ([]autopilot.Change, error) { return c.Promotion(id) })
	if err != nil {
		return nil, err
	}
	return m.memberList(), nil
}

// RunAutopilot runs one Autopilot iteration. It is called about once a second on every server. On
// the leader, it samples server health and removes at most one server that has left or is dead.
func (m *Membership) RunAutopilot(ctx context.Context, gossip autopilot.Gossip) error {
	if m.pilot == nil {
		return errNoAutopilot
	}
	m.pilot.mu.Lock()
	m.pilot.gossip = gossip
	m.pilot.mu.Unlock()
	c, leads, err := m.survey()
	if err != nil || !leads {
		return err
	}
	m.pilot.mu.Lock()
	m.pilot.term, m.pilot.sample = c.Term, c.Servers
	m.pilot.mu.Unlock()
	if err := m.storeInitial(ctx, &c); err != nil {
		return err
	}
	if _, due := c.Cleanup(); !due {
		return nil
	}
	return m.decide(ctx, m.system, func(c *autopilot.Cluster) ([]autopilot.Change, error) {
		if change, due := c.Cleanup(); due {
			return []autopilot.Change{change}, nil
		}
		return nil, nil
	})
}

// Autopilot returns the leader's view of the servers and the Autopilot configuration. If stale is
// set, this member responds from its local state. A stale response from a follower omits last
// contact and health.
func (m *Membership) Autopilot(ctx context.Context, who policy.Principal, stale bool) (autopilot.Cluster, error) {
	var c autopilot.Cluster
	if err := m.control(who, policy.MemberList, ""); err != nil {
		return c, err
	}
	if stale {
		c, _, err := m.survey()
		return c, err
	}
	answer, err := m.askLeader(ctx, methodSurvey, nil, func() ([]byte, error) { return m.surveyHere(ctx) })
	if err != nil {
		return c, err
	}
	if json.Unmarshal(answer, &c) != nil {
		return c, errMalformedCall
	}
	return c, nil
}

// askLeader is like onLeader, but returns a specific error if there is no leader or the leader does
// not support the method.
func (m *Membership) askLeader(ctx context.Context, method string, payload []byte, local func() ([]byte, error)) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*m.timeout)
	defer cancel()
	answer, err := m.onLeader(ctx, method, payload, local)
	switch {
	case err == nil:
		return answer, nil
	case fault.From(err).Kind == fault.Unavailable && m.replog.Status().Leader == 0:
		return nil, ErrNoLeader
	case fault.From(err).Kind == fault.Unsupported && m.pilot != nil:
		return nil, autopilot.ErrOldLeader
	}
	return nil, err
}

func (m *Membership) serveSurvey(ctx context.Context, from policy.Principal, _ []byte) ([]byte, error) {
	if err := fromPeer(from); err != nil {
		return nil, err
	}
	return m.surveyHere(ctx)
}

func (m *Membership) surveyHere(ctx context.Context) ([]byte, error) {
	c, err := m.surveyAsLeader(ctx)
	if err == nil {
		err = m.storeInitial(ctx, &c)
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(c)
}

// RemoveServer asks the leader to remove a member, unless the removal would break quorum. If the
// member to be removed is the leader, leadership is transferred first. Removing a member that was
// already removed is not an error.
func (m *Membership) RemoveServer(ctx context.Context, who policy.Principal, id uint64) error {
	if err := m.control(who, policy.MemberRemove, ""); err != nil {
		return err
	}
	payload := who.AppendBinary(binary.BigEndian.AppendUint64(nil, id))
	_, err := m.askLeader(ctx, methodRemove, payload, func() ([]byte, error) { return nil, m.removeHere(ctx, who, id) })
	return err
}

func (m *Membership) serveRemove(ctx context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	who, id, err := m.forwarded(ctx, from, policy.MemberRemove, payload)
	if err != nil {
		return nil, err
	}
	return nil, m.removeHere(ctx, who, id)
}

func (m *Membership) removeHere(ctx context.Context, who policy.Principal, id uint64) error {
	if m.pilot == nil {
		return errNoAutopilot
	}
	err := m.decide(ctx, who, func(c *autopilot.Cluster) ([]autopilot.Change, error) {
		change, err := c.Removal(id)
		if err != nil || id != m.member {
			return []autopilot.Change{change}, err
		}
		next, err := c.Successor(0)
		if err == nil {
			err = m.MoveLeader(ctx, who, next.ID)
		}
		if err == nil {
			err = ErrNotLeader // the caller retries on the new leader
		}
		return nil, err
	})
	if errors.Is(err, autopilot.ErrUnknownServer) || errors.Is(err, state.ErrMemberRemoved) {
		return nil
	}
	return err
}

// TransferLeadership transfers leadership to a voter and waits until that voter is the leader.
// Unlike MoveLeader, it may be called on any member.
func (m *Membership) TransferLeadership(ctx context.Context, who policy.Principal, to uint64) error {
	if err := m.beginConf(who, policy.MoveLeader, fmt.Sprintf("member %x", to)); err != nil {
		return err
	}
	return m.transfer(ctx, to)
}
