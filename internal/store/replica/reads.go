package replica

import (
	"encoding/binary"
	"slices"

	"go.etcd.io/raft/v3"
)

// Read requests a read index. The result is a ReadDone with the returned ticket, which is delivered
// even if the leader changes. All reads that begin before the next round share that round and its
// ticket.
func (m *Member) Read() (ticket uint64) {
	if m.reads.open == 0 {
		m.reads.tickets++
		m.reads.open = m.reads.tickets
	}
	return m.reads.open
}

// startReads starts a ReadIndex round for all waiting reads, if possible.
func (m *Member) startReads() {
	if !m.reads.needRound() || m.lead == 0 {
		return
	}
	// Raft responds to a sole voter immediately, even before the voter has committed an entry in
	// its term. Until that first commit, the voter may not know about every write acknowledged
	// before a restart.
	if m.role == raft.StateLeader && (m.termStart == 0 || m.commit < m.termStart) {
		return
	}
	m.rn.ReadIndex(m.reads.start(m.cfg.Run, m.ticks))
}

const maxReadRounds = 4

// reads holds the tickets that have no read index yet. A round confirms every read that began before
// it, so a late response counts even if the round has been repeated. Otherwise, no read would
// complete on a link whose round trip exceeds the retry interval.
type reads struct {
	pending []pendingRead // oldest first
	round   uint64        // the number of the latest round
	started int           // the tick at which the latest round started
	overdue bool          // the pending reads need another round
	tickets uint64
	open    uint64 // the ticket that new reads share; 0 if the next read needs a new ticket
}

// pendingRead is a ticket and the first round that can confirm it.
type pendingRead struct{ ticket, round uint64 }

func (r *reads) needRound() bool {
	return r.overdue && len(r.pending) > 0 || r.open != 0 && len(r.pending) < maxReadRounds
}

// start returns the context of a new round. A context is never reused, because Raft could then take
// delayed heartbeat responses for current ones.
func (r *reads) start(run uint64, now int) (context []byte) {
	r.round++
	if r.open != 0 {
		r.pending = append(r.pending, pendingRead{r.open, r.round})
	}
	r.open, r.started, r.overdue = 0, now, false
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, run), r.round)
}

// restart requests another round for the pending reads.
func (r *reads) restart() { r.overdue = true }

// retry is like restart, but only if the latest round started at or before the tick until.
func (r *reads) retry(until int) { r.overdue = r.overdue || r.started <= until }

// done completes the reads that s confirms. It ignores responses addressed to an earlier run of
// this member.
func (r *reads) done(run uint64, s raft.ReadState, out *Effects) {
	if len(s.RequestCtx) != 16 || binary.BigEndian.Uint64(s.RequestCtx) != run {
		return
	}
	round := binary.BigEndian.Uint64(s.RequestCtx[8:])
	var tickets []uint64
	for _, p := range r.pending {
		if p.round <= round && round <= r.round {
			tickets = append(tickets, p.ticket)
		}
	}
	if len(tickets) > 0 {
		out.Reads = append(out.Reads, ReadDone{s.Index, tickets})
		r.pending = slices.Delete(r.pending, 0, len(tickets))
	}
}
