package health

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
)

func syncsOf(d time.Duration, slow bool) *memberReport {
	return &memberReport{Disk: &diskReport{SyncMicros: d.Microseconds(), Slow: slow}}
}

// slowMember returns the status of a voter with a slow disk and with connected peers.
func slowMember(sync time.Duration, peers int) replica.Status {
	s := replica.Status{Disk: replica.DiskStatus{Limit: 50 * time.Millisecond, Sync: sync, SlowSince: time.Unix(100, 0)}}
	for i := range peers {
		s.Peers = append(s.Peers, replica.PeerStatus{Peer: replica.Peer{ID: uint64(i + 2)}, ActiveSince: time.Unix(1, 0)})
	}
	return s
}

func TestDiskComparison(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	fast, slow := syncsOf(ms, false), syncsOf(time.Second, true)
	for name, x := range map[string]struct {
		sync    time.Duration
		peers   []*memberReport
		unready bool
	}{
		"one of three is slow":       {time.Second, []*memberReport{fast, fast}, true},
		"two of five are slow":       {time.Second, []*memberReport{fast, slow, fast, fast}, true},
		"a sole member":              {time.Second, nil, false},
		"one of two is slow":         {time.Second, []*memberReport{fast}, false},
		"two of three are slow":      {time.Second, []*memberReport{fast, slow}, false},
		"two of four are slow":       {time.Second, []*memberReport{fast, fast, slow}, false},
		"all are slow":               {time.Second, []*memberReport{slow, slow}, false},
		"a peer is about to be slow": {time.Second, []*memberReport{fast, syncsOf(60*ms, false)}, false},
		"a peer is barely faster":    {55 * ms, []*memberReport{fast, syncsOf(45*ms, false)}, false},
		"a peer does not respond":    {time.Second, []*memberReport{fast, nil}, false},
		"a peer is being repaired":   {time.Second, []*memberReport{fast, {Disk: fast.Disk, Repair: &memberRepair{}}}, false},
		"one of three is older":      {time.Second, []*memberReport{fast, {}}, false},
		"one of five is older":       {time.Second, []*memberReport{fast, {}, fast, fast}, true},
	} {
		var c diskComparison
		s := slowMember(x.sync, len(x.peers))
		c.compare(s, x.peers)
		if got := c.unready(s); got != x.unready {
			t.Errorf("%s: unready is %v", name, got)
		}
	}
}

// TestDiskComparisonOverTime checks the changes between and across rounds of reports.
func TestDiskComparisonOverTime(t *testing.T) {
	t.Parallel()
	var c diskComparison
	fast := syncsOf(time.Millisecond, false)
	want := func(unready bool, what string, change func(*replica.Status)) {
		t.Helper()
		s := slowMember(time.Second, 2)
		if change != nil {
			change(&s)
		}
		if got := c.unready(s); got != unready {
			t.Errorf("%s: unready is %v", what, got)
		}
	}
	s := slowMember(time.Second, 2)
	s.Disk.SlowSince = time.Time{}
	c.compare(s, []*memberReport{fast, fast})
	want(false, "the reports were requested before the disk became slow", nil)

	s = slowMember(time.Second, 2)
	c.compare(s, []*memberReport{fast, fast})
	want(true, "the peers are faster", nil)
	want(false, "the disk has recovered", func(s *replica.Status) { s.Disk.SlowSince = time.Time{} })
	want(false, "the disk became slow again", func(s *replica.Status) { s.Disk.SlowSince = time.Unix(200, 0) })
	want(false, "a peer is disconnected", func(s *replica.Status) { s.Peers[0].ActiveSince = time.Time{} })
	want(false, "a peer was removed", func(s *replica.Status) { s.Peers = s.Peers[:1] })
	want(false, "a peer is a learner", func(s *replica.Status) { s.Peers[0].Learner = true })

	c.compare(s, []*memberReport{fast, syncsOf(time.Second, false)})
	want(true, "a peer has had one slow sync", nil)
	c.compare(s, []*memberReport{fast, syncsOf(time.Second, true)})
	want(false, "a peer has become slow", nil)
}
