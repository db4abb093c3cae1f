package core

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// A member whose disk is lost is replaced in three changes, each of which members of every version can apply. Its entry in the list of
// members gets an address that names the successor, which frees its own; the successor joins as a learner; and once that has caught up, the
// leader removes the lost member and promotes the successor. Whoever takes over after a crash finds in the list how far it has come.
// Why these are single changes is in docs/decisions/0020-raft-driver.md.

// silentFor is how long nothing may have been heard of a member before it counts as lost.
const silentFor = 10 * time.Second

// errStillThere means that a member that is to be replaced answers, or did a moment ago.
var errStillThere = fault.New(fault.Unavailable, "the member that is to be replaced was heard of a moment ago")

var errOutdated = fault.New(fault.Conflict, "the cluster has to be upgraded before a new member can take the place of a lost one")

var errSoleDeclarer = fault.New(fault.Conflict, "no encryption configuration would be left")

// replacedBy returns the member whose place successor takes.
func replacedBy(members []state.Member, successor uint64) (state.Member, bool) {
	i := slices.IndexFunc(members, func(m state.Member) bool { return slices.Contains(m.PeerURLs, state.SuccessorURL(successor)) })
	if i < 0 {
		return state.Member{}, false
	}
	return members[i], true
}

// TakesPlace reports whether a member is there to take the place of a lost one.
func (m *Membership) TakesPlace(id uint64) bool {
	_, ok := replacedBy(m.memberList(), id)
	return ok
}

// successorless reports whether m was to be replaced by a member that is not there: its admission was cut off, or it has been removed.
func successorless(m state.Member, members []state.Member) bool {
	successor, ok := state.Successor(m.PeerURLs)
	return ok && !slices.ContainsFunc(members, func(x state.Member) bool { return x.ID == successor })
}

// ReplaceMember adds a learner in the place of the member that had its addresses or its name, if that one is lost. found is false where
// there is none: then the newcomer is just another member.
func (m *Membership) ReplaceMember(ctx context.Context, who policy.Principal, name string, peerURLs []string) (added state.Member, members []state.Member, found bool, err error) {
	if members, err = m.Members(ctx, who, true); err != nil {
		return added, nil, false, err
	}
	old := predecessor(members, name, peerURLs)
	if old.ID == 0 || old.Learner && old.Name == "" { // who was admitted a moment ago has not been heard of either
		return added, members, false, nil
	}
	if old.ID == m.member || !m.connected(old.ID).IsZero() { // two hosts may have one name, but not one address: that is refused as ever
		return added, members, false, nil
	}
	if err := m.checkLost(old); err != nil {
		return added, members, true, err
	}
	if former, ok := m.Outdated(old.ID); ok {
		return added, members, true, errOutdated.WithHint("member %x (%s) runs an earlier release, which would keep both as the leader: start this version there. "+
			"To go on before that, remove the lost member: `holdfast ctl member remove %x`", former.ID, former.Name, old.ID)
	}
	if err := m.beginConf(who, policy.MemberAdd, fmt.Sprintf("%s in the place of member %x", strings.Join(peerURLs, ","), old.ID)); err != nil {
		return added, members, true, err
	}
	if err := checkPeerURLs(peerURLs); err != nil {
		return added, members, true, err
	}
	if old.Learner { // it was lost before it had caught up, perhaps in the place of another one
		first, ok := replacedBy(members, old.ID)
		if members, err = m.MemberRemove(ctx, who, old.ID); err != nil || !ok {
			return added, members, false, err
		}
		old = first
	}
	added = state.Member{PeerURLs: slices.Clone(peerURLs), Learner: true}
	added.ID = state.MemberIDAt(peerURLs, m.clusterToken, m.clock().Unix())
	if _, err = m.changeMembers(ctx, who, replica.Update, state.ConfChange{Op: state.ConfUpdate, Member: state.Member{ID: old.ID, PeerURLs: []string{state.SuccessorURL(added.ID)}}}); err != nil {
		return added, members, true, err
	}
	members, err = m.changeMembers(ctx, who, replica.AddLearner, state.ConfChange{Op: state.ConfAdd, Member: added})
	if err == nil {
		m.log.Warn("a member takes the place of a lost one, which is removed as soon as the new one has caught up",
			"lost", fmt.Sprintf("%x", old.ID), "name", old.Name, "member", fmt.Sprintf("%x", added.ID))
	}
	return added, members, true, err
}

// predecessor finds the member in whose place another one comes: by an address, or by a name that only one has. The zero Member: nobody.
func predecessor(members []state.Member, name string, peerURLs []string) state.Member {
	var named []state.Member
	for _, m := range members {
		if slices.ContainsFunc(m.PeerURLs, func(u string) bool { return slices.Contains(peerURLs, u) }) {
			return m
		}
		if m.Name != "" && m.Name == name {
			named = append(named, m)
		}
	}
	if len(named) == 1 {
		return named[0]
	}
	for _, m := range members {
		if successorless(m, members) {
			return m
		}
	}
	return state.Member{}
}

// checkLost refuses to replace a member that answers, or may in a moment, and while the others are no healthy majority without it.
func (m *Membership) checkLost(old state.Member) error {
	s, now := m.replog.Status(), m.clock()
	i := slices.IndexFunc(s.Peers, func(p replica.PeerStatus) bool { return p.ID == old.ID })
	if i < 0 {
		return errStillThere.WithHint("member %x (%s) is the one that was asked", old.ID, old.Name)
	}
	heard := m.began
	if p := &s.Peers[i]; p.HeardAt.After(heard) {
		heard = p.HeardAt
	}
	if p := &s.Peers[i]; p.Active || !p.ActiveSince.IsZero() || now.Sub(heard) < silentFor {
		return errStillThere.WithHint("member %x (%s) has to be silent for "+silentFor.String()+"; the new member tries again until then. To go on at once: `holdfast ctl member remove %x`. "+
			"If the old member is to stay, the new one needs another name and address", old.ID, old.Name, old.ID)
	}
	if old.Learner {
		return nil
	}
	g := m.acquire()
	defer g.release()
	if voters, _ := g.machine.ConfState(); m.healthy(voters) < len(voters)/2+1 {
		return ErrUnhealthy.WithHint("a lost member is replaced only while a majority of the voters has been connected for %s", healthInterval)
	}
	return nil
}

// exchange promotes a learner that has caught up. If it takes the place of a lost member, that one is removed first: a majority of those that
// are left is never more than it was, while a promotion that came first could ask for more than answer.
func (m *Membership) exchange(ctx context.Context, who policy.Principal, id uint64) ([]state.Member, error) {
	if old, ok := replacedBy(m.memberList(), id); ok {
		if err := m.checkLost(old); err != nil {
			return nil, err
		}
		if err := m.checkEncryptionStays(old.ID); err != nil {
			return nil, err
		}
		if _, err := m.MemberRemove(ctx, who, old.ID); err != nil {
			return nil, err
		}
	}
	return m.changeMembers(ctx, who, replica.AddVoter, state.ConfChange{Op: state.ConfPromote, Member: state.Member{ID: id}})
}

// checkEncryptionStays refuses the removal of the only member that declares the encryption configuration in force: without it the next
// values would be stored as they come.
func (m *Membership) checkEncryptionStays(lost uint64) error {
	g := m.acquire()
	defer g.release()
	if e := g.machine.Encryption(); e == nil || e.Epoch == 0 || e.Member != lost {
		return nil
	}
	for _, member := range g.machine.Members() {
		if member.ID == lost {
			continue
		}
		page, err := g.machine.Space(mvcc.SpaceCA).Read(g.machine.Engine(), mvcc.Query{Span: storage.KeySpan(state.EncryptionKey(member.ID)), Limit: 1, NoCount: true})
		if err != nil || len(page.KVs) > 0 {
			return err
		}
	}
	return errSoleDeclarer.WithHint("member %x is the only one that was started with the encryption configuration in force: start another one with --encryption-provider-config", lost)
}
