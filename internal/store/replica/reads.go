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
		m.reads.waiting = append(m.reads.waiting, m.reads.open)
	}
	return m.reads.open
}

// startReads starts a ReadIndex round for all waiting reads, if possible.
func (m *Member) startReads() {
	if len(m.reads.waiting) == 0 || len(m.reads.rounds) >= maxReadRounds || m.lead == 0 {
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

// reads holds the tickets that are waiting for a round and the rounds in progress.
type reads struct {
	waiting []uint64
	rounds  []readRound
	number  uint64
	tickets uint64
	open    uint64 // the ticket that new reads share; 0 if the next read needs a new ticket
}

type readRound struct {
	number  uint64
	started int
	tickets []uint64
}

func (r *reads) start(run uint64, now int) (context []byte) {
	r.number++
	r.rounds = append(r.rounds, readRound{r.number, now, r.waiting})
	r.waiting, r.open = nil, 0
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, run), r.number)
}

// restart abandons all rounds in progress and queues their tickets for a new round.
func (r *reads) restart() { r.retry(int(^uint(0) >> 1)) }

// retry is like restart, but affects only the rounds that started at or before the tick until.
func (r *reads) retry(until int) {
	r.rounds = slices.DeleteFunc(r.rounds, func(x readRound) bool {
		if x.started > until {
			return false
		}
		r.waiting = append(r.waiting, x.tickets...)
		return true
	})
}

// done completes the round that s confirms. It ignores responses addressed to an earlier run of
// this member.
func (r *reads) done(run uint64, s raft.ReadState, out *Effects) {
	if len(s.RequestCtx) != 16 || binary.BigEndian.Uint64(s.RequestCtx) != run {
		return
	}
	number := binary.BigEndian.Uint64(s.RequestCtx[8:])
	for i, x := range r.rounds {
		if x.number == number {
			out.Reads = append(out.Reads, ReadDone{s.Index, x.tickets})
			r.rounds = slices.Delete(r.rounds, i, i+1)
			return
		}
	}
}
