package replica

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// proposals tracks every proposal until its entry is applied, so that a lost proposal is reported
// promptly and as definitively as possible.
//
// A proposal has an index and term as soon as raft accepts it, even if this leader is deposed in
// the same loop iteration, because the message that replicates the entry may still be sent. Only
// the entry that is eventually applied at that index shows whether the proposal was committed.
type proposals struct {
	fresh     int        // entries that raft has appended on this leader since the last Ready
	inLog     []proposal // this member's proposals whose index and term in the leader's log are known
	forwarded []forwarded
	done      position // position of the last entry applied in this run
	// rejected is set from the leader's rejection of a proposal until the next tick or leader change.
	// An earlier attempt would fail too, usually because the leader is transferring leadership.
	rejected bool
}

type proposal struct {
	ticket uint64
	position
}

type forwarded struct{ to, ticket uint64 }

// Propose proposes a local batch, or forwards it to the leader. If it returns false, the batch was
// not appended to any log.
func (m *Member) Propose(ticket uint64, data []byte) bool {
	if m.Leads() {
		pos, ok := m.append(m.cfg.ID, data)
		if ok {
			m.props.inLog = append(m.props.inLog, proposal{ticket, pos})
		}
		return ok
	}
	if !m.Accepts() {
		return false
	}
	m.props.forwarded = append(m.props.forwarded, forwarded{m.lead, ticket})
	m.out.Forwards = append(m.out.Forwards, Forward{To: m.lead, Ticket: ticket, Data: data})
	return true
}

// Forwarded proposes a batch forwarded by another member. Each call produces one Answer, in call
// order, which holds the entry's index and term, or zeros if the batch was rejected.
func (m *Member) Forwarded(from, ticket uint64, data []byte) bool {
	var pos position
	ok := m.Leads()
	if ok {
		pos, ok = m.append(from, data)
	}
	m.out.Answers = append(m.out.Answers, Answer{from, ticket, pos.index, pos.term})
	return ok
}

// append passes a batch to raft and returns its index and term. If raft rejects the batch, it was
// not appended to any log.
func (m *Member) append(from uint64, data []byte) (position, bool) {
	if len(data) == 0 || !m.cfg.Stamp(data) {
		m.cfg.Logger.Warningf("proposal from %x is not a valid batch", from)
		return position{}, false
	}
	if err := m.rn.Propose(data); err != nil {
		return position{}, false
	}
	return m.appended(), true
}

// appended returns the index and term of the entry that raft has just appended on this leader. Raft
// does not report these values, so appended computes them. The result is exact because raft appends
// no other entries between two Ready batches and rejects proposals unless this member is the
// leader.
func (m *Member) appended() position {
	m.props.fresh++
	return position{m.last + uint64(m.props.fresh), m.term}
}

// Answered handles the leader's response to a Forward: the index and term in the leader's log, or
// index 0 if the proposal was rejected.
func (m *Member) Answered(from, ticket, index, term uint64) {
	i := slices.Index(m.props.forwarded, forwarded{from, ticket})
	if i < 0 {
		return // the proposal was already abandoned
	}
	m.props.forwarded = slices.Delete(m.props.forwarded, i, i+1)
	if index == 0 {
		m.props.rejected = true
		m.out.Lost = append(m.out.Lost, LostProposal{ticket, true})
		return
	}
	if index > m.applied {
		if m.props.done.excludes(position{index, term}) {
			m.out.Lost = append(m.out.Lost, LostProposal{ticket, true})
			return
		}
		m.props.inLog = append(m.props.inLog, proposal{ticket, position{index, term}})
		return
	}
	switch logTerm, err := m.cfg.Storage.Term(index); { // the index was applied before the response arrived
	case err != nil:
		m.out.Lost = append(m.out.Lost, LostProposal{ticket, false})
	case logTerm != term:
		m.out.Lost = append(m.out.Lost, LostProposal{ticket, true})
	default:
		m.out.Resolved = append(m.out.Resolved, ticket)
	}
}

// ForwardFailed is called when the connection fails before the response to a Forward arrives.
func (m *Member) ForwardFailed(to, ticket uint64) {
	m.props.abandon(&m.out, func(x forwarded) bool { return x == forwarded{to, ticket} })
}

// excludes reports whether the committed entry at p rules out an entry at the later position x. It
// relies on the fact that terms never decrease along a log.
func (p position) excludes(x position) bool { return x.index > p.index && x.term < p.term }

// applied resolves the proposals whose entries were applied. It reports proposals that can no
// longer be applied as lost.
func (p *proposals) applied(entries []*pb.Entry, out *Effects) {
	first, last := entries[0].GetIndex(), entries[len(entries)-1]
	p.done = position{last.GetIndex(), last.GetTerm()}
	p.inLog = slices.DeleteFunc(p.inLog, func(x proposal) bool {
		switch {
		case p.done.excludes(x.position):
			out.Lost = append(out.Lost, LostProposal{x.ticket, true})
		case x.index > p.done.index:
			return false
		case x.index < first:
			out.Lost = append(out.Lost, LostProposal{x.ticket, false})
		case entries[x.index-first].GetTerm() != x.term:
			out.Lost = append(out.Lost, LostProposal{x.ticket, true})
		default:
			out.Resolved = append(out.Resolved, x.ticket)
		}
		return true
	})
}

// skippedTo abandons the proposals that a snapshot may or may not contain, and the proposals that
// can never be applied after it.
func (p *proposals) skippedTo(to position, out *Effects) {
	p.done = to
	p.inLog = slices.DeleteFunc(p.inLog, func(x proposal) bool {
		never := to.excludes(x.position)
		if x.index > to.index && !never {
			return false
		}
		out.Lost = append(out.Lost, LostProposal{x.ticket, never})
		return true
	})
}

// leaderChanged abandons unanswered proposals that were forwarded to a different leader. It does
// nothing while there is no leader, because the previous leader may still respond.
func (p *proposals) leaderChanged(lead uint64, out *Effects) {
	if lead == 0 {
		return
	}
	p.rejected = false
	p.abandon(out, func(x forwarded) bool { return x.to != lead })
}

func (p *proposals) abandon(out *Effects, match func(forwarded) bool) {
	p.forwarded = slices.DeleteFunc(p.forwarded, func(x forwarded) bool {
		if !match(x) {
			return false
		}
		out.Lost = append(out.Lost, LostProposal{x.ticket, false})
		return true
	})
}
