package health

import (
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/replica"
)

// A member that responds to a probe may still be unable to serve. Each member therefore measures
// for how long it has been impaired, and reports the durations. All members then draw the same
// conclusions, including a member that has just started. The durations use the monotonic clock.

// An impairment is a problem after these durations. An election or a large write takes less time.
// Sampling adds up to reportEvery + reportTimeout, and the sum must stay below the 30 seconds that
// docs/cluster/monitoring.md promises. A start has no such allowance, because a member that crashes
// during each start would never exceed it.
const (
	leaderlessAfter   = 10 * time.Second
	disconnectedAfter = 10 * time.Second
	behindAfter       = 15 * time.Second
)

// applyWithin is how long a member may take to apply an entry. A request times out soon afterward.
const applyWithin = 4 * time.Second

// seconds is a duration in a report.
type seconds int64

func toSeconds(d time.Duration) seconds { return seconds(d / time.Second) }

func (s seconds) atLeast(d time.Duration) bool { return s >= toSeconds(d) }

// String implements fmt.Stringer.
func (s seconds) String() string { return (time.Duration(s) * time.Second).String() }

// condition is a member's report on its ability to serve. Peers are identified by their IDs.
type condition struct {
	Unreachable map[string]seconds `json:"unreachable,omitempty"` // peers that do not respond to its probes
	Leaderless  seconds            `json:"leaderless,omitempty"`  // without a sign of life from a leader
	Behind      seconds            `json:"behind,omitempty"`      // applying entries later than applyWithin
	Starting    bool               `json:"starting,omitempty"`    // it does not serve clients yet
	Missed      map[string]seconds `json:"missed,omitempty"`      // leader only: peers that miss heartbeats
	Snapshots   []string           `json:"snapshots,omitempty"`   // leader only: peers that need a snapshot
}

// timer measures for how long a sampled fact has held without interruption.
type timer struct{ since time.Time }

func (t *timer) observe(holds bool, now time.Time) {
	if !holds {
		t.since = time.Time{}
	} else if t.since.IsZero() {
		t.since = now
	}
}

func (t *timer) length(now time.Time) seconds {
	if t.since.IsZero() {
		return 0
	}
	return toSeconds(now.Sub(t.since))
}

// lag measures for how long a member has been applying entries late. A distance in entries would
// not do, because one entry can take a minute, and a thousand entries can take a millisecond.
type lag struct {
	timer
	mark   uint64    // an index that the member has to apply
	marked time.Time // when the mark was set
}

// observe takes a sample. goal is the highest index that the member should apply.
func (l *lag) observe(applied, goal uint64, now time.Time) {
	switch {
	case applied >= min(l.mark, goal): // the goal decreases when uncommitted entries are dropped
		l.timer.observe(false, now)
	case now.Sub(l.marked) >= applyWithin:
		l.timer.observe(true, l.marked)
	default:
		return
	}
	l.mark, l.marked = goal, now
}

// ownCondition holds the measurements of this member.
type ownCondition struct {
	mu      sync.Mutex // leaf lock
	lag     lag
	silence timer     // since contact last changed
	contact time.Time // the latest value of replica.Status.LeaderContact
}

// workload is what ownCondition needs in addition to the Raft status.
type workload struct {
	newest  uint64 // highest index that a peer has applied
	waiting bool   // a client waits for a write
	ready   bool   // the member has begun to serve clients
}

// observe takes a sample, and returns the condition without the results of probes.
func (o *ownCondition) observe(s replica.Status, w workload, now time.Time) *condition {
	goal := max(s.Last, w.newest)
	if w.waiting || s.Stalled { // a write to a hung disk may not have reached the log
		goal = max(goal, s.Applied+1)
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lag.observe(s.Applied, goal, now)
	if len(s.Peers) == 0 || !s.LeaderContact.Equal(o.contact) { // an idle sole member rarely ticks
		o.contact, o.silence = s.LeaderContact, timer{}
	}
	o.silence.observe(true, now)
	own := &condition{
		Leaderless: o.silence.length(now), Behind: o.lag.length(now), Starting: !w.ready,
		Unreachable: map[string]seconds{}, Missed: map[string]seconds{},
	}
	for _, p := range s.Peers {
		if missed := toSeconds(p.Silent); missed > 0 {
			own.Missed[admintypes.HexID(p.ID)] = missed
		}
		if p.Snapshot {
			own.Snapshots = append(own.Snapshots, admintypes.HexID(p.ID))
		}
	}
	return own
}

// condition returns this member's condition.
func (m *Monitor) condition(s replica.Status) *condition {
	now := time.Now()
	w := workload{newest: m.newestApplied(s), waiting: m.Core.Counters().Pending > 0, ready: wait.Closed(m.Life.Ready)}
	own := m.own.observe(s, w, now)
	for _, p := range s.Peers {
		if c := m.contacts.of(p.ID); c.stillFails(p) {
			own.Unreachable[admintypes.HexID(p.ID)] = c.failing.length(now)
		}
	}
	return own
}

// newestApplied returns the highest index that this member or a reachable peer has applied.
func (m *Monitor) newestApplied(s replica.Status) uint64 {
	newest := s.Applied
	for _, p := range s.Peers {
		if c := m.contacts.of(p.ID); c.answers && c.report != nil {
			newest = max(newest, c.report.AppliedIndex)
		}
	}
	return newest
}

// inferredCondition holds this member's measurements of a peer whose release reports no condition.
type inferredCondition struct {
	answering, leaderless timer
	lag                   lag
}

// observe takes the response to a probe as a sample, and returns the peer's condition.
func (i *inferredCondition) observe(p probe, r *memberReport, now time.Time) *condition {
	i.answering.observe(true, now)
	i.leaderless.observe(r.Leader == "", now)
	i.lag.observe(r.AppliedIndex, p.newest, now)
	inferred := &condition{Leaderless: i.leaderless.length(now), Behind: i.lag.length(now), Unreachable: map[string]seconds{}}
	others, learner := []uint64{p.self}, p.peer.Learner
	for _, x := range p.status.Peers {
		if x.ID != p.peer.ID {
			others = append(others, x.ID)
		}
	}
	for _, other := range others {
		ago, heard := r.Silent[admintypes.HexID(other)]
		switch {
		case heard && !recent(ago):
			inferred.Unreachable[admintypes.HexID(other)] = seconds(max(ago, 0))
		case !heard && !learner && r.Silent != nil: // not since the peer started
			inferred.Unreachable[admintypes.HexID(other)] = i.answering.length(now)
		}
	}
	return inferred
}

// recent reports whether an entry of memberReport.Silent shows a working connection. An idle
// connection carries a ping every two seconds. A negative age means that the wall clock was set
// back, and that nothing has arrived since.
func recent(ago int64) bool { return 0 <= ago && ago < 5 }
