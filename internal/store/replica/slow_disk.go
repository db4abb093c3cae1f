package replica

import (
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/tracker"
)

// diskWatch finds a leader whose disk holds the cluster up. Such a leader goes on sending heartbeats, so nobody would elect another one.
type diskWatch struct {
	began atomic.Pointer[time.Time] // of the append that is under way; nil: none is
	took  atomic.Int64              // the last sync, in nanoseconds
	ticks int                       // in which the others were ahead of a slow disk, less those in which they were not; only the loop uses it
}

// watchDisk hands leadership over when this member's appends have been slow for two election timeouts, and a majority without it was faster.
// If all disks are slow, or the majority needs this one, another leader would not help.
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
		step = -1 // the others have had their time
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
		r.logger.Warn("transferring leadership: this member's disk is slower than those of the others", "to", hex(to), "append", took)
	}
}
