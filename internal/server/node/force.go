package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// forcedName is the sealed file that says that a start with --force-new-cluster has done what the flag asks for. Units keep flags: only a
// start without the flag makes it count again.
const forcedName = "forced"

var errOthersAnswer = fault.New(fault.Conflict, "--force-new-cluster is refused: another member of the cluster answers")

var errForceRemoved = fault.New(fault.Conflict, "--force-new-cluster is refused: this member was removed from its cluster").
	WithHint("force a member that still belonged to the cluster, or restore a backup: `holdfast restore`")

// Survivor describes a stopped member that may have to continue alone.
type Survivor struct {
	Cluster, Member uint64
	Last            replica.Position
	Members         []state.Member // according to its state and its log; it is missing there if it was removed
	Flag            bool           // --force-new-cluster asks for it, and has not done so before
}

// soleStart makes a stopped member the only one of its cluster.
type soleStart struct {
	disk       *disk
	core       *core.Core
	peers      peerapi.Dialer
	encryption *encryption                                   // nil: the cluster has no secrets to encrypt with
	recover    func(context.Context, Survivor) (bool, error) // Borrowed.Recover; nil: the flag decides, unless another member answers
}

// run makes this member the only one of its cluster, with its data, if --force-new-cluster or its Consul agent asks for it: every other
// member is removed, and a learner becomes a voter. What the log holds counts as committed.
func (s *soleStart) run(ctx context.Context) error {
	asked, data := s.disk.config.Bootstrap.ForceNewCluster, s.disk.data
	_, done, err := data.Load(forcedName)
	if err != nil {
		return err
	}
	if asked && done {
		s.disk.env.Log.Warn("--force-new-cluster has done its work at an earlier start and is ignored: leave it out", "hint", "it counts again after one start without it")
	}
	flag := asked && !done
	if !data.Fresh() && (flag || s.recover != nil) {
		known, err := s.readMembers()
		if err != nil {
			return err
		}
		alone, err := s.decide(ctx, known, flag)
		if err == nil && alone {
			err = s.goOnAlone(known)
		}
		if err != nil {
			return err
		}
	}
	switch {
	case flag:
		return data.Store(forcedName, []byte{1}) // if a crash comes before it, the same is done again: nobody can have joined meanwhile
	case !asked && done:
		return data.Remove(forcedName)
	}
	return nil
}

// decide reports whether the member may continue alone. A Consul agent asks the other servers itself: it finds them through gossip.
func (s *soleStart) decide(ctx context.Context, known *knownMembers, flag bool) (bool, error) {
	store := s.disk.store
	if s.recover != nil {
		return s.recover(ctx, Survivor{Cluster: store.Cluster(), Member: store.Member(), Last: store.Last(), Members: slices.Collect(maps.Values(known.present)), Flag: flag})
	}
	others := maps.Clone(known.present)
	delete(others, store.Member())
	return true, s.refuseWhileOthersAnswer(ctx, others)
}

func (s *soleStart) goOnAlone(known *knownMembers) error {
	self := s.disk.store.Member()
	learner, ok := known.learner[self]
	if _, present := known.present[self]; !ok || !present && len(known.present) > 0 { // the machine refuses to remove the last member
		return errForceRemoved
	}
	delete(known.learner, self)
	delete(known.present, self)
	if s.encryption != nil {
		if err := s.encryption.keepInForce(s.disk.data, s.core); err != nil {
			return err
		}
	}
	changes, err := s.soleChanges(learner, known.learner)
	if err != nil || len(changes) == 0 {
		return err
	}
	if err := s.disk.store.Force(changes); err != nil {
		return err
	}
	var removed []string
	for _, m := range known.present {
		removed = append(removed, describe(m))
	}
	slices.Sort(removed)
	args := []any{"removed", strings.Join(removed, ", "), "last-entry", known.last}
	if !known.written.IsZero() {
		args = append(args, "written", known.written.UTC().Format(time.RFC3339))
	}
	s.disk.env.Log.Warn("forced to a new cluster of this member alone: it keeps all that it has, and what only the others had is lost. "+
		"They must never start again with their old data", args...)
	return nil
}

// describe names a member by what people know it by; one that has never started has no name.
func describe(m state.Member) string {
	return fmt.Sprintf("%s (%s)", cmp.Or(m.Name, strings.Join(m.PeerURLs, ",")), HexID(m.ID))
}

// soleChanges are the changes that leave this member as the only voter.
func (s *soleStart) soleChanges(learner bool, others map[uint64]bool) (changes []replica.Change, err error) {
	boot, err := bootstrap.RandomID(s.disk.env.Rand)
	if err != nil {
		return nil, err
	}
	add := func(kind replica.ChangeKind, op state.ConfOp, id uint64) error {
		change := state.ConfChange{Op: op, Member: state.Member{ID: id}}
		proposal := state.Proposal{Member: s.disk.store.Member(), Boot: boot, Seq: uint64(len(changes)) + 1}
		data, err := state.EncodeConf(state.ConfCommand{Proposal: proposal, Who: system, Change: change})
		changes = append(changes, replica.Change{Kind: kind, Member: id, Data: data})
		return err
	}
	if learner {
		err = add(replica.AddVoter, state.ConfPromote, s.disk.store.Member())
	}
	for id := range others {
		err = errors.Join(err, add(replica.Remove, state.ConfRemove, id))
	}
	return changes, err
}

// answerTime is how long the other members have to show that they are there.
const answerTime = 3 * time.Second

// refuseWhileOthersAnswer looks for the other members where the list of members has them, and where --peers or --initial-cluster does.
func (s *soleStart) refuseWhileOthersAnswer(ctx context.Context, others map[uint64]state.Member) error {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	var asked sync.WaitGroup
	found := make(chan string, 1)
	for _, m := range others {
		for _, u := range slices.Concat(m.PeerURLs, toldAddresses(s.disk.config, m.Name)) {
			asked.Go(func() {
				if s.answersAt(ctx, m.ID, u) {
					select {
					case found <- fmt.Sprintf("%s, at %s", describe(m), u):
						cancel()
					default:
					}
				}
			})
		}
	}
	asked.Wait()
	select {
	case who := <-found:
		return errOthersAnswer.WithHint("it is %s. While a majority of the members is left, nothing has to be forced: remove the lost ones and let new ones join. "+
			"If the majority is lost for good, stop every member but this one first. If the others have gone on without this member, move %s away and join as a new one", who, s.disk.data.Root())
	default:
		return nil
	}
}

// answersAt reports whether a member of this cluster is at an address. Under `holdfast server` its certificate proves which one it is; a
// member that has removed this one says no more than that.
func (s *soleStart) answersAt(ctx context.Context, member uint64, url string) bool {
	conn, err := s.peers.Dial(ctx, member, url)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	return s.disk.config.Mode == config.ModeServer || s.disk.store.AnswersAt(conn)
}

// knownMembers is what state and log of a stopped member tell of its cluster.
type knownMembers struct {
	present map[uint64]state.Member // who is a member once the log is applied, if the machine refuses none of its changes
	learner map[uint64]bool         // who may be one, whatever it refuses, and whether as a learner
	last    uint64                  // index of the newest entry
	written time.Time               // when the newest write was made; zero: the log holds none
}

// readMembers reads the state, which can be far behind the log, and the log. Whoever may be a member is to be removed: a change that the
// machine refuses does no harm, so that nobody has to know here what becomes of each.
func (s *soleStart) readMembers() (*knownMembers, error) {
	members, err := s.core.Membership.Members(context.Background(), system, false)
	if err != nil {
		return nil, err
	}
	k := &knownMembers{present: map[uint64]state.Member{}, learner: map[uint64]bool{}}
	for _, m := range members {
		k.present[m.ID], k.learner[m.ID] = m, m.Learner
	}
	applied := s.core.State().Applied
	err = replica.ReadLog(s.disk.env.FS, s.disk.data.Root(), s.disk.data.Ring(), func(e replica.Logged) error {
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

// readBatch looks for what people are told: when it was written, and what members are called.
func (k *knownMembers) readBatch(data []byte) {
	b, err := state.DecodeBatch(data)
	if err != nil {
		return // whoever applies it says so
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
