package replica

import (
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/tracker"
)

const (
	// minSlowSync is the lower bound of DiskStatus.Limit, so that a short heartbeat interval does
	// not make an ordinary disk count as slow.
	minSlowSync = 50 * time.Millisecond
	// slowDiskAfter is how long syncs must be slow before the disk counts as slow, and how long
	// they must be fast before the disk has recovered.
	slowDiskAfter = 5 * time.Second
	// diskProbeEvery is the interval between test syncs on an idle member whose disk was slow.
	diskProbeEvery = time.Second
)

// DiskStatus describes the latency of this member's log syncs.
type DiskStatus struct {
	Limit     time.Duration // a sync that takes this long is slow
	Sync      time.Duration // moving average over about a second; of slow syncs only, while SlowSince is set
	SlowSince time.Time     // when the disk began to count as slow; zero if it does not
}

// diskWatch detects a slow disk. Raft does not: a leader with a slow disk keeps sending heartbeats,
// so the followers never start an election, and a follower with a slow disk delays only its own
// clients.
type diskWatch struct {
	began atomic.Pointer[time.Time] // start of the append in progress; nil if there is none
	took  atomic.Int64              // duration of the last sync, in nanoseconds

	// These fields are used only by the loop.
	status  DiskStatus
	slowFor time.Duration // time with slow syncs minus time without, between 0 and slowDiskAfter
	idleFor time.Duration // time since the last sync, counted while slowFor is not zero
	syncs   uint64        // the log's number of syncs when idleFor was reset
	ticks   int           // slow ticks with the followers ahead, minus those without
}

// watchDisk assesses the disk. It runs once per tick.
func (r *Replica) watchDisk() {
	w := &r.disk
	var running time.Duration
	if began := w.began.Load(); began != nil {
		running = r.o.Clock.Now().Sub(*began)
	}
	took := max(running, time.Duration(w.took.Load()))
	if r.member.soleMember() { // clients have no other member to move to
		w.status, w.slowFor, w.ticks = DiskStatus{}, 0, 0
		return
	}
	r.rateDisk(took)
	r.probeDisk()
	r.leaveSlowDisk(running, took)
}

// rateDisk updates the disk's status with the duration of the current or last sync.
func (r *Replica) rateDisk(took time.Duration) {
	w, s, tick := &r.disk, &r.disk.status, r.o.Tick
	s.Limit = max(tick/2, minSlowSync)
	slow := took >= s.Limit
	if slow || s.SlowSince.IsZero() {
		s.Sync += (took - s.Sync) / max(time.Second/tick, 1)
	}
	if slow {
		w.slowFor = min(w.slowFor+tick, slowDiskAfter)
	} else {
		w.slowFor = max(w.slowFor-tick, 0)
	}
	switch {
	case w.slowFor == slowDiskAfter && s.SlowSince.IsZero():
		s.SlowSince = r.o.Clock.Now()
		r.logger.Warn("log syncs are persistently slow", "sync", s.Sync)
	case w.slowFor == 0 && !s.SlowSince.IsZero():
		s.SlowSince, s.Sync = time.Time{}, took
		r.logger.Info("log syncs are no longer slow", "sync", took)
	}
}

// probeDisk syncs the log of an idle member whose recent syncs were slow. Otherwise, the last sync
// before the cluster became idle would decide the disk's status indefinitely.
func (r *Replica) probeDisk() {
	w := &r.disk
	if w.slowFor == 0 {
		return
	}
	if _, c := r.log.size(); c.syncs != w.syncs || r.appending > 0 {
		w.syncs, w.idleFor = c.syncs, 0
		return
	}
	if w.idleFor += r.o.Tick; w.idleFor < diskProbeEvery {
		return
	}
	r.onAppender(func() error {
		began := r.o.Clock.Now()
		w.began.Store(&began)
		defer w.began.Store(nil)
		err := r.log.writeHardState()
		w.took.Store(int64(r.o.Clock.Now().Sub(began)))
		return err
	})
}

// leaveSlowDisk transfers leadership if this member's appends have been slow for two election
// timeouts and a majority that excludes it was faster. If all disks are slow, or if the majority
// depends on this member, a different leader would not help.
func (r *Replica) leaveSlowDisk(running, took time.Duration) {
	w, m, slow := &r.disk, r.member, r.o.Tick/2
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
