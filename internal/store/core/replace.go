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

// A member that has lost its disk is replaced in three membership changes, each of which members of
// every version can apply. First, the lost member's peer URL is changed to a URL that identifies
// its successor, which frees the original address. Second, the successor joins as a learner. Third,
// once the learner has caught up, the leader removes the lost member and promotes the successor.
// After a crash, the member list shows how far the replacement has progressed.
// docs/decisions/0020-raft-driver.md explains why these are separate changes.

// lostMemberTimeout is how long a member must be unreachable before it is considered lost.
const lostMemberTimeout = 10 * time.Second

// errMemberActive means that the member to be replaced is reachable, or was reachable recently.
var errMemberActive = fault.New(fault.Unavailable, "the member to be replaced was recently active")

var errOutdated = fault.New(fault.Conflict, "the cluster has to be upgraded before a lost member can be replaced")

var errLastEncryptionConfig = fault.New(fault.Conflict, "removing the lost member would leave the cluster without an encryption configuration")

// replacedBy returns the member that successor replaces.
func replacedBy(members []state.Member, successor uint64) (state.Member, bool) {
	i := slices.IndexFunc(members, func(m state.Member) bool { return slices.Contains(m.PeerURLs, state.SuccessorURL(successor)) })
	if i < 0 {
		return state.Member{}, false
	}
	return members[i], true
}

// IsReplacement reports whether a member was added to replace a lost member.
func (m *Membership) IsReplacement(id uint64) bool {
	_, ok := replacedBy(m.memberList(), id)
	return ok
}

// successorMissing reports whether m is marked for replacement by a member that is not in the
// cluster, because the join was interrupted or the successor was removed.
func successorMissing(m state.Member, members []state.Member) bool {
	successor, ok := state.Successor(m.PeerURLs)
	return ok && !slices.ContainsFunc(members, func(x state.Member) bool { return x.ID == successor })
}

// ReplaceMember adds a learner to replace the lost member that had the same peer URLs or name.
// found is false if there is no such member, in which case the new member should be added normally.
func (m *Membership) ReplaceMember(ctx context.Context, who policy.Principal, name string, peerURLs []string) (added state.Member, members []state.Member, found bool, err error) {
	if members, err = m.Members(ctx, who, true); err != nil {
		return added, nil, false, err
	}
	old := predecessor(members, name, peerURLs)
	if old.ID == 0 || old.Learner && old.Name == "" { // a newly added learner has not started yet and is not considered lost
		return added, members, false, nil
	}
	if old.ID == m.member || !m.connectedSince(old.ID).IsZero() { // two hosts may share a name; a duplicate address is rejected later, as usual
		return added, members, false, nil
	}
	if err := m.checkLost(old); err != nil {
		return added, members, true, err
	}
	if outdated, ok := m.Outdated(old.ID); ok {
		return added, members, true, errOutdated.WithHint("member %x (%s) runs an earlier release and, as the leader, would not remove the lost member; upgrade it to this version. "+
			"To continue without upgrading, remove the lost member with `holdfast member remove %x`", outdated.ID, outdated.Name, old.ID)
	}
	if err := m.beginConf(who, policy.MemberAdd, fmt.Sprintf("%s replacing member %x", strings.Join(peerURLs, ","), old.ID)); err != nil {
		return added, members, true, err
	}
	if err := checkPeerURLs(peerURLs); err != nil {
		return added, members, true, err
	}
	if old.Learner { // the learner was lost before catching up, possibly while replacing another member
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
		m.log.Warn("replacing a lost member; it will be removed once the new member has caught up",
			"lost", fmt.Sprintf("%x", old.ID), "name", old.Name, "member", fmt.Sprintf("%x", added.ID))
	}
	return added, members, true, err
}

// predecessor returns the member that a new member replaces, matched by peer URL or by a unique
// name. It returns the zero Member if there is no match.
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
		if successorMissing(m, members) {
			return m
		}
	}
	return state.Member{}
}

// checkLost rejects the replacement of a member that is reachable or may be reachable again soon.
// It also rejects the replacement unless the other voters form a healthy majority.
func (m *Membership) checkLost(old state.Member) error {
	s, now := m.replog.Status(), m.clock()
	i := slices.IndexFunc(s.Peers, func(p replica.PeerStatus) bool { return p.ID == old.ID })
	if i < 0 {
		return errMemberActive.WithHint("member %x (%s) is the member that received this request", old.ID, old.Name)
	}
	heard := m.began
	if p := &s.Peers[i]; p.HeardAt.After(heard) {
		heard = p.HeardAt
	}
	if p := &s.Peers[i]; p.Active || !p.ActiveSince.IsZero() || now.Sub(heard) < lostMemberTimeout {
		return errMemberActive.WithHint("member %x (%s) must be unreachable for "+lostMemberTimeout.String()+"; the new member retries until then. To continue immediately, run `holdfast member remove %x`. "+
			"To keep the old member, give the new member a different name and address", old.ID, old.Name, old.ID)
	}
	if old.Learner {
		return nil
	}
	g := m.acquire()
	defer g.release()
	if voters, _ := g.machine.ConfState(); m.healthy(voters) < len(voters)/2+1 {
		return ErrUnhealthy.WithHint("a lost member can be replaced only after a majority of the voters has been connected for %s", healthInterval)
	}
	return nil
}

// promoteAndReplace promotes a learner that has caught up. If the learner replaces a lost member,
// the lost member is removed first. A removal never increases the quorum size, whereas promoting
// first could require more voters than are reachable.
func (m *Membership) promoteAndReplace(ctx context.Context, who policy.Principal, id uint64) ([]state.Member, error) {
	if old, ok := replacedBy(m.memberList(), id); ok {
		if err := m.checkLost(old); err != nil {
			return nil, err
		}
		if err := m.checkEncryptionRetained(old.ID); err != nil {
			return nil, err
		}
		if _, err := m.removeAfter(ctx, who, old.ID, nil); err != nil {
			return nil, err
		}
	}
	return m.changeMembers(ctx, who, replica.AddVoter, state.ConfChange{Op: state.ConfPromote, Member: state.Member{ID: id}})
}

// checkEncryptionRetained rejects the removal of the only member that declares the active
// encryption configuration, because new values would then be stored unencrypted.
func (m *Membership) checkEncryptionRetained(lost uint64) error {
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
	return errLastEncryptionConfig.WithHint("member %x is the only member that was started with the active encryption configuration; start another member with --encryption-provider-config", lost)
}
