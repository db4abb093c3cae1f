package joining

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/memberkeys"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// The contents of the file layout.Forced. --force-new-cluster is easily left in a unit file, and a
// supervisor repeats a refused start until the other members happen to be down. The flag is
// therefore ignored until the member has been started once without it.
const (
	forceApplied = "\x01"
	forceRefused = "\x02"
)

// forceRequested reports whether --force-new-cluster takes effect at this start.
func forceRequested(d *member.Disk) (bool, error) {
	outcome, spent, err := d.Data.Load(layout.Forced)
	switch next := membership.Decide(membership.Disk{Member: true}, membership.Config{Force: d.Config.Bootstrap.ForceNewCluster, Spent: spent}, nil); {
	case err != nil || !spent:
		return next.Action == membership.Force, err
	case next.Reason != membership.Spent:
		return false, d.Data.Remove(layout.Forced)
	}
	what := "applied"
	if string(outcome) == forceRefused {
		what = "refused"
	}
	d.Env.Log.Warn("ignoring --force-new-cluster because it was "+what+" at an earlier start; remove the flag", "hint", "the flag takes effect again after one start without it")
	return false, nil
}

// disarmForce records that --force-new-cluster was refused, and adds that to the refusal's hint.
func disarmForce(d *member.Disk, refusal error) error {
	if err := d.Data.Store(layout.Forced, []byte(forceRefused)); err != nil {
		return errors.Join(refusal, err)
	}
	f := fault.From(refusal)
	return f.WithHint("%s\n  The flag is now ignored until the member has been started once without it; that start needs no quorum", f.Hint)
}

var errForceRemoved = fault.New(fault.Conflict, "--force-new-cluster is refused: this member was removed from its cluster").
	WithHint("use the flag on a member that was not removed, or restore a backup with `holdfast restore`")

// Survivor describes a stopped member that may have to continue as a single-member cluster.
type Survivor struct {
	Cluster, Member uint64
	Last            replica.Position
	Members         []state.Member // from its state and log; excludes the member itself if it was removed
	Flag            bool           // --force-new-cluster is set and has not been applied yet
}

// ForcedStart turns a stopped member into the only member of its cluster.
type ForcedStart struct {
	member.Runtime
	Disk       *member.Disk
	Core       *core.Core
	Dialer     func() peerapi.Dialer
	Encryption *memberkeys.Encryption                        // nil if the cluster has no secret to encrypt with
	Recover    func(context.Context, Survivor) (bool, error) // node.AgentResources.Recover; if nil, the flag decides unless a peer responds
}

// Run makes this member the only member of its cluster if --force-new-cluster or its Consul agent
// requests a forced recovery. The member keeps its data, all other members are removed, and a
// learner becomes a voter. Every entry in the log is treated as committed, and the revisions then
// jump ahead.
func (s *ForcedStart) Run(ctx context.Context) error {
	data, flag := s.Disk.Data, s.Disk.Force
	if !data.Fresh() && (flag || s.Recover != nil) {
		known, err := s.readMembers()
		if err != nil {
			return err
		}
		alone, err := s.decide(ctx, known, flag)
		if err != nil && flag && fault.From(err).Kind == fault.Conflict && !errors.Is(err, replica.ErrRemoved) {
			return disarmForce(s.Disk, err)
		}
		if err == nil && alone {
			err = s.continueAlone(known)
		}
		if err != nil {
			return err
		}
	}
	if !flag {
		return nil
	}
	if data.Fresh() {
		if err := s.forceImported(); err != nil {
			return err
		}
	}
	return data.Store(layout.Forced, []byte(forceApplied)) // safe to repeat after a crash: no member can have joined yet
}

// Declared is like Run for cluster.force, which ends the given generation. The caller ensures that
// it happens only once.
func (s *ForcedStart) Declared(ctx context.Context, generation string) error {
	known, err := s.readMembers()
	if err != nil {
		return err
	}
	if _, err := s.decide(ctx, known, true); err != nil {
		return err
	}
	if err := s.Core.RecordControl(member.Self, "force new cluster", "generation "+generation); err != nil {
		return err
	}
	return s.continueAlone(known)
}

// decide reports whether the member may continue alone. A Consul agent queries the other servers
// itself, because the agent can discover servers through gossip.
func (s *ForcedStart) decide(ctx context.Context, known *knownMembers, flag bool) (bool, error) {
	store := s.Disk.Store
	if s.Recover != nil {
		return s.Recover(ctx, Survivor{Cluster: store.Cluster(), Member: store.Member(), Last: store.Last(), Members: slices.Collect(maps.Values(known.present)), Flag: flag})
	}
	d := membership.Decide(membership.Disk{Member: true}, membership.Config{Force: flag}, s.survey(ctx, known.present))
	if d.Action == membership.Refuse {
		return false, bootstrap.ErrOthersAnswer.WithHint("the running member is %s"+
			"\n  - if a majority of the members remains, do not force a new cluster: remove the lost members and add new members"+
			"\n  - if the majority is permanently lost, first stop all other members"+
			"\n  - if the other members have continued without this member, move %s away and join as a new member", d.Peer, s.Disk.Data.Root())
	}
	return d.Action == membership.Force, context.Cause(ctx) // an interrupted survey proves nothing
}

func (s *ForcedStart) continueAlone(known *knownMembers) error {
	self := s.MemberID()
	learner, ok := known.learner[self]
	if _, present := known.present[self]; !ok || !present && len(known.present) > 0 { // the state machine never removes the last member
		return errForceRemoved
	}
	delete(known.learner, self)
	delete(known.present, self)
	if s.Encryption != nil {
		if err := s.Encryption.KeepInForce(s.Disk.Data, s.Core); err != nil {
			return err
		}
	}
	changes, err := s.soleChanges(learner, known.learner)
	if err != nil {
		return err
	}
	if len(changes) == 0 {
		return s.force(nil) // A sole member may run on an older copy of its directory.
	}
	if err := leaveBehind(s.Disk.Data, known.present, s.Env.Now()); err != nil {
		return err
	}
	if err := s.force(changes); err != nil {
		return err
	}
	var removed []string
	for _, m := range known.present {
		removed = append(removed, describe(m))
	}
	slices.Sort(removed)
	args := []any{"removed", strings.Join(removed, ", "), "last-entry", known.last, "hint", admintypes.RepeatLostChanges}
	if !known.written.IsZero() {
		args = append(args, "written", known.written.UTC().Format(time.RFC3339))
	}
	s.Env.Log.Warn("forced a new cluster with only this member: it keeps all its data, but writes that only the other members had are lost. "+
		"Never restart the other members with their old data", args...)
	return nil
}

// describe formats a member for messages. A member that has never started has no name, so its peer
// URLs are used instead.
func describe(m state.Member) string {
	return fmt.Sprintf("%s (%s)", cmp.Or(m.Name, strings.Join(m.PeerURLs, ",")), admintypes.HexID(m.ID))
}

// soleChanges returns the membership changes that leave this member as the only voter.
func (s *ForcedStart) soleChanges(learner bool, others map[uint64]bool) (changes []replica.Change, err error) {
	boot, err := bootstrap.RandomID(s.Env.Rand)
	if err != nil {
		return nil, err
	}
	add := func(kind replica.ChangeKind, op state.ConfOp, id uint64) error {
		change := state.ConfChange{Op: op, Member: state.Member{ID: id}}
		proposal := state.Proposal{Member: s.MemberID(), Boot: boot, Seq: uint64(len(changes)) + 1}
		data, err := state.EncodeConf(state.ConfCommand{Proposal: proposal, Who: member.Self, Change: change})
		changes = append(changes, replica.Change{Kind: kind, Member: id, Data: data})
		return err
	}
	if learner {
		err = add(replica.AddVoter, state.ConfPromote, s.MemberID())
	}
	for id := range others {
		err = errors.Join(err, add(replica.Remove, state.ConfRemove, id))
	}
	return changes, err
}

// peerResponseTimeout is how long to wait for the other members to respond.
const peerResponseTimeout = 3 * time.Second

// survey probes the other members at their addresses in the member list, --peers and
// --initial-cluster, until one of them responds.
func (s *ForcedStart) survey(ctx context.Context, members map[uint64]state.Member) []membership.Answer {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type peer struct {
		id  uint64
		url string
	}
	var peers []peer
	for id, m := range members {
		for _, u := range slices.Concat(m.PeerURLs, configuredPeerURLs(s.Config, m.Name)) {
			peers = appendNew(peers, peer{id, u})
		}
	}
	answers, _ := membership.Survey(peers, func(p peer) (a membership.Answer, _ error) {
		if p.id != s.MemberID() {
			a = s.ask(ctx, members[p.id], p.url)
		}
		if a.Fact == membership.Running {
			cancel()
		}
		return a, nil
	})
	return slices.Collect(maps.Values(answers))
}

// ask finds out whether a member of this cluster is running at one of m's URLs.
func (s *ForcedStart) ask(ctx context.Context, m state.Member, url string) membership.Answer {
	query, cancel := context.WithTimeout(ctx, wait.AllowLookup(url, peerResponseTimeout))
	defer cancel()
	if conn, err := s.Dialer().Dial(query, m.ID, url); err == nil {
		defer conn.Close()
		defer context.AfterFunc(query, func() { _ = conn.Close() })()
		switch responds, belongs := s.Disk.Store.AnswersAt(conn); {
		case belongs, s.Dialer().Secured: // the handshake has verified the cluster ID
			return membership.Answer{Peer: describe(m) + ", at " + url, Fact: membership.Running}
		case responds:
			return membership.Answer{}
		}
	}
	return s.Dialer().Suspect(ctx, s.ClusterID(), url)
}

// knownMembers is the cluster membership according to a stopped member's state and log.
type knownMembers struct {
	present map[uint64]state.Member // members after applying the log, assuming that no change is rejected
	learner map[uint64]bool         // every possible member, and whether it may be a learner
	last    uint64                  // index of the newest entry
	written time.Time               // time of the newest write, or zero if the log has none
}

// readMembers reads the membership from the state, which can be far behind, and from the log. Every
// possible member will be removed. A removal that the state machine rejects is harmless, so this
// function does not need to predict the outcome of each change.
func (s *ForcedStart) readMembers() (*knownMembers, error) {
	members, err := s.Members(context.Background())
	if err != nil {
		return nil, err
	}
	k := &knownMembers{present: map[uint64]state.Member{}, learner: map[uint64]bool{}}
	for _, m := range members {
		k.present[m.ID], k.learner[m.ID] = m, m.Learner
	}
	applied := s.Core.State().Applied
	err = replica.ReadLog(s.Env.FS, s.Disk.Data.Root(), s.Disk.Data.Ring(), func(e replica.Logged) error {
		k.last = max(k.last, e.Index, e.Missing)
		if len(e.Data) > 0 {
			k.readBatch(e.Data)
		}
		if e.Conf == nil || e.Index <= applied {
			return nil
		}
		c, err := state.DecodeConf(e.Conf)
		if err != nil {
			return err
		}
		k.follow(c.Change)
		return nil
	})
	return k, err
}

// readBatch extracts the details needed for log messages: the time of the write and the names of
// members.
func (k *knownMembers) readBatch(data []byte) {
	b, err := state.DecodeBatch(data)
	if err != nil {
		return // reported when the batch is applied
	}
	k.written = time.UnixMilli(b.Time)
	for _, c := range b.Calls {
		if p, ok := c.Request.(*state.MemberPublish); ok {
			if m, ok := k.present[p.ID]; ok {
				m.Name = p.Name
				k.present[p.ID] = m
			}
		}
	}
}

func (k *knownMembers) follow(c state.ConfChange) {
	id := c.Member.ID
	switch c.Op {
	case state.ConfAdd:
		k.present[id] = c.Member
		k.learner[id] = k.learner[id] || c.Member.Learner
	case state.ConfRemove:
		delete(k.present, id)
	case state.ConfUpdate:
		if m, ok := k.present[id]; ok {
			m.PeerURLs = c.Member.PeerURLs
			k.present[id] = m
		}
	case state.ConfPromote:
		if m, ok := k.present[id]; ok {
			m.Learner = false
			k.present[id] = m
		}
	}
}
