package health

import (
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
)

// diskReport describes the latency of a member's log syncs.
type diskReport struct {
	SyncMicros int64 `json:"syncMicros"`        // moving average
	Slow       bool  `json:"slow,omitempty"`    // syncs are persistently slow
	Unready    bool  `json:"unready,omitempty"` // the disk is slow, and a majority is faster
}

func (d *diskReport) sync() time.Duration { return time.Duration(d.SyncMicros) * time.Microsecond }

// diskComparison decides whether clients should leave this member because its disk is slow.
//
// The comparison uses only reports that were requested after this member's disk became slow. Of
// all members that are unready at the same time, the last to become slow has therefore seen that
// the others were slow, and has still found a majority of fast members. Consequently, a majority
// never becomes unready, however old the reports are.
type diskComparison struct{ last atomic.Pointer[fasterPeers] }

// fasterPeers lists the peers whose disks were faster during one period with a slow disk.
type fasterPeers struct {
	slowSince time.Time // identifies the period
	ids       []uint64
}

// compare records a round of reports. s is this member's status from before the round, and
// reports[i] is the response of s.Peers[i], or nil.
func (c *diskComparison) compare(s replica.Status, reports []*memberReport) {
	if s.Disk.SlowSince.IsZero() {
		return
	}
	// A peer must be clearly faster to make this member unready. Afterward, the peer only must not
	// be slow, so that a single slow sync on the peer does not bring the clients back.
	already, limit := c.unready(s), min(s.Disk.Limit, s.Disk.Sync/2)
	faster := &fasterPeers{slowSince: s.Disk.SlowSince}
	for i, r := range reports {
		// Earlier releases do not report their disks, so they do not count as faster.
		if r != nil && r.Disk != nil && !r.Disk.Slow && r.Repair == nil && (already || r.Disk.sync() < limit) {
			faster.ids = append(faster.ids, s.Peers[i].ID)
		}
	}
	c.last.Store(faster)
}

// unready reports whether this member's disk is slow while a majority of the voters is connected
// and has faster disks.
func (c *diskComparison) unready(s replica.Status) bool {
	last := c.last.Load()
	if last == nil || !last.slowSince.Equal(s.Disk.SlowSince) {
		return false
	}
	voters, faster := 1, 0
	if s.Learner {
		voters = 0
	}
	for _, p := range s.Peers {
		if p.Learner {
			continue
		}
		voters++
		if !p.ActiveSince.IsZero() && slices.Contains(last.ids, p.ID) {
			faster++
		}
	}
	return faster > voters/2
}

// report returns the disk's part of this member's report.
func (c *diskComparison) report(s replica.Status) *diskReport {
	return &diskReport{SyncMicros: s.Disk.Sync.Microseconds(), Slow: !s.Disk.SlowSince.IsZero(), Unready: c.unready(s)}
}

// SlowDisk reports whether this member must fail its readiness check because of its disk.
func (m *Monitor) SlowDisk() bool { return m.disks.unready(m.Replica.Status()) }
