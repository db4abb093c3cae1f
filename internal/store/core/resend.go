package core

import (
	"bytes"
	"slices"
)

// resend is an encoded batch that may or may not be in a Raft log, because the leader failed before
// it responded. The batch is proposed again with the same ID. The state machine applies only the
// first copy in the log, and that copy answers the requests.
type resend struct {
	seq  uint64
	data []byte
}

// resendLocked schedules another copy of the batch in s.
func (p *proposals) resendLocked(s *slot, data []byte) {
	s.lost = true
	// A connection may still be reading data, and a leader writes its time into the new copy.
	p.resends = append(p.resends, resend{s.seq, bytes.Clone(data)})
}

// nextResend returns the oldest batch that must be proposed again, or nil.
func (p *proposals) nextResend() []byte {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.resends) > 0 {
		r := p.resends[0]
		p.resends = slices.Delete(p.resends, 0, 1)
		if s := &p.ring[r.seq%ringSlots]; s.seq == r.seq && !s.leaderOnly && slices.ContainsFunc(s.waiters, isWaiting) {
			return r.data
		}
	}
	return nil
}

func isWaiting(w *waiter) bool { return w != nil && w.state.Load() == waiting }

func isLeaderOnly(w *waiter) bool { return w.term != 0 }
