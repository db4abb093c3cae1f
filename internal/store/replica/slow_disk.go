package replica

import (
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/tracker"
)

// diskWatch detects a leader whose disk slows down the cluster. A leader with a slow disk keeps
// sending heartbeats, so the followers never start an election.
type diskWatch struct {
	began atomic.Pointer[time.Time] // start of the append in progress; nil if there is none
	took  atomic.Int64              // duration of the last sync, in nanoseconds
	ticks int                       // slow ticks with the followers ahead, minus those without; used only by the loop
}

// watchDisk transfers leadership if this member's appends have been slow for two election timeouts
// and a majority that excludes it was faster. If all disks are slow, or if the majority depends on
// this member, a different leader would not help.
func (r *Replica) watchDisk() {
	w, m := &r.disk, r.member
	var running time.Duration
	if began := w.began.Load(); began != nil {
		running = r.o.Clock.Now().Sub(*began)
	}
	took, slow := max(running, time.Duration(w.took.Load())), r.o.Tick/2
	if !m.Leads() || took < slow {
		w.ticks = 0
		return
	}
	step := 0
	if running >= slow {
		step = -1 // the followers have had enough time to get ahead
	}
	m.Progress(func(id uint64, p tracker.Progress) {
		if id == m.cfg.ID && p.Match < m.commit {
			step = 1
		}
	})
	if w.ticks = max(w.ticks+step, 0); w.ticks < 2*r.o.ElectionTicks {
		return
	}
	if to := m.BestTransferee(); to != 0 && m.Transfer(to) {
		w.ticks = 0
		r.logger.Warn("transferring leadership because this member's disk is slower than its peers' disks", "to", hex(to), "append", took)
	}
}
