package replica

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/fault"
)

var errNothingToForce = fault.New(fault.Conflict, "cannot force a new cluster from a member that has never had a leader").
	WithHint("this member has not received the cluster's data; use a member that has the data, or restore a backup")

// Force appends membership changes to the log of a stopped member as if a quorum had committed
// them. It is used to recover from permanent quorum loss. Every entry in the log is treated as
// committed, so that no acknowledged write in it is lost.
//
// The other members of the old cluster must never run again with their old data. To enforce this,
// Force starts a new epoch. This member, and every member that joins later, rejects members from an
// earlier epoch. If there are no changes, there are no such members, and the epoch stays.
//
// Each of the batches becomes an entry after the changes. All entries are in one record of the log,
// so a crash leaves either all of them or none.
func (s *Store) Force(changes []Change, batches ...[]byte) error {
	hard := s.log.hard
	last, err := s.log.LastIndex()
	if err != nil {
		return err
	}
	if last == 0 {
		return errNothingToForce
	}
	hard.vote = 0
	if len(changes) > 0 {
		hard.term = (epochOf(hard.term) + 1) << epochShift
	} else {
		hard.term++
	}

	var entries []*pb.Entry
	for i, c := range changes {
		kind, ok := confKind(c.Kind)
		if !ok || c.Member == 0 {
			return fmt.Errorf("replica: change %d is not a valid membership change", i)
		}
		data, err := proto.Marshal(&pb.ConfChangeV2{
			Changes: []*pb.ConfChangeSingle{{Type: kind.Enum(), NodeId: &c.Member}}, Context: confID{}.context(c.Data),
		})
		if err != nil {
			return fmt.Errorf("replica: failed to encode change %d: %w", i, err)
		}
		index := last + uint64(i) + 1
		entries = append(entries, &pb.Entry{Type: pb.EntryConfChangeV2.Enum(), Index: &index, Term: &hard.term, Data: data})
	}
	for _, data := range batches {
		index := last + uint64(len(entries)) + 1
		entries = append(entries, &pb.Entry{Type: pb.EntryNormal.Enum(), Index: &index, Term: &hard.term, Data: data})
	}

	hard.commit = last + uint64(len(entries))
	if err := s.log.append(&hard, entries); err != nil {
		return err
	}
	if err := s.log.sync(); err != nil {
		return err
	}
	return s.acknowledge(position{}) // entries missing from this directory were lost with the other members
}

// forcedUntil returns the commit index if a new cluster was forced after the index applied, and
// otherwise 0. Until the member has replayed that far, it does not know which peers it has removed.
func (s *Store) forcedUntil(applied uint64) uint64 {
	commit := s.log.hard.commit
	from, _ := s.log.Term(applied) // an unknown term is 0, which belongs to the first epoch
	to, _ := s.log.Term(commit)
	if applied >= commit || epochOf(from) >= epochOf(to) {
		return 0
	}
	return commit
}

func (r *Replica) noteForceApplied() {
	if until := r.peers.forcedUntil.Load(); until != 0 && r.member.applied >= until {
		r.peers.forcedUntil.Store(0)
	}
}

// replaysForce reports whether this member has yet to learn which peers it has removed by force. A
// stalled member needs its peers to get any further.
func (t *transport) replaysForce() bool {
	return t.forcedUntil.Load() != 0 && !t.r.repair.stalled.Load()
}

// Position describes the end of a log.
type Position struct {
	Epoch       uint64 // number of times a new cluster was forced, as far as this member knows
	Term, Index uint64 // term and index of the last entry; zero until the member has received the state
}

// Last returns the position of the log. It may be called from any goroutine.
func (s *Store) Last() Position {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	return Position{Epoch: epochOf(s.log.hard.term), Term: s.log.termLocked(s.log.last), Index: s.log.last}
}

// epochShift is the bit offset of the epoch within a term. The epoch counts how many times a new
// cluster was forced from a single member. Every raft message carries a term, and a member persists
// the term before responding, so any member that has received a message from a leader knows the
// leader's epoch. The term is not expected to overflow into the epoch, which would take 2^32
// elections.
const epochShift = 32

func epochOf(term uint64) uint64 { return term >> epochShift }

// compareEpochs compares the epoch in a peer's term with this member's epoch. It rejects a peer
// from an earlier epoch, and stops this member if the peer is in a later epoch. The check is
// skipped if either term is zero, which means that the member has not heard from a leader yet or
// does not send its term.
func (t *transport) compareEpochs(member, term uint64) verdict {
	own := t.r.term.Load()
	switch {
	case own == 0 || term == 0 || epochOf(own) == epochOf(term):
		return verdictAccepted
	case epochOf(own) > epochOf(term):
		return refusedRemoved
	}
	t.haltOnFatalVerdict(member, refusedRemoved)
	return refusedBusy
}
