package replica

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/fault"
)

var errNothingToForce = fault.New(fault.Conflict, "a member that never had a leader has no cluster to continue").
	WithHint("this member has not received the cluster's data. Continue with a member that has it, or restore a backup")

// Force appends changes to the log of a member that does not run, as if a quorum had agreed to them: the way out when a
// quorum is lost for good. Everything that the log holds counts as committed from then on, so that nothing that was
// acknowledged is lost. Every other member of the old cluster must never run again with its old data: the member goes on in the
// next epoch, by which it and all that join it later refuse those of the one before.
func (s *Store) Force(changes []Change) error {
	hard := s.log.hard
	last, err := s.log.LastIndex()
	if err != nil {
		return err
	}
	if last == 0 {
		return errNothingToForce
	}
	hard.term, hard.vote = (epochOf(hard.term)+1)<<epochShift, 0
	var entries []*pb.Entry
	for i, c := range changes {
		kind, ok := confKind(c.Kind)
		if !ok || c.Member == 0 {
			return fmt.Errorf("replica: change %d is not a change of the membership", i)
		}
		data, err := proto.Marshal(&pb.ConfChangeV2{
			Changes: []*pb.ConfChangeSingle{{Type: kind.Enum(), NodeId: &c.Member}}, Context: confID{}.context(c.Data),
		})
		if err != nil {
			return fmt.Errorf("replica: encode change %d: %w", i, err)
		}
		index := last + uint64(i) + 1
		entries = append(entries, &pb.Entry{Type: pb.EntryConfChangeV2.Enum(), Index: &index, Term: &hard.term, Data: data})
	}
	hard.commit = last + uint64(len(entries))
	if err := s.log.append(&hard, entries); err != nil {
		return err
	}
	if err := s.log.sync(); err != nil {
		return err
	}
	return s.acknowledge(position{}) // entries that this directory lacks are lost with the other members
}

// Position says how far a log has come.
type Position struct {
	Epoch       uint64 // how often the cluster was forced to continue with one member, as far as this member knows
	Term, Index uint64 // of the last entry; zero: the member has not received the state yet
}

// Last returns the position of the log. It may be called from any goroutine.
func (s *Store) Last() Position {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	return Position{Epoch: epochOf(s.log.hard.term), Term: s.log.termLocked(s.log.last), Index: s.log.last}
}

// epochShift is where a term has its epoch: how often the cluster was forced to go on with one member. Terms travel with everything
// that raft says and are on the disk before it is answered, so whoever has heard of a leader knows its epoch. No cluster elects
// 2^32 leaders in one epoch.
const epochShift = 32

func epochOf(term uint64) uint64 { return term >> epochShift }

// compareEpochs judges a member that is in a term, where this one knows its own. It is refused if the cluster was forced to go on without it; if
// that has happened to this one, this one ends. Zero is the term of a member that has not heard of a leader yet, or does not say.
func (t *transport) compareEpochs(member, term uint64) verdict {
	own := t.r.term.Load()
	switch {
	case own == 0 || term == 0 || epochOf(own) == epochOf(term):
		return welcome
	case epochOf(own) > epochOf(term):
		return refusedRemoved
	}
	t.obeyVerdict(member, refusedRemoved)
	return refusedBusy
}
