package core

import (
	"math/bits"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
)

// The sizes of a window, as costs.
const (
	probeWindow = 64 << 10
	minWindow   = 256 << 10
	firstWindow = 1 << 20
	maxWindow   = 64 << 20
)

// A window aims at a latency of targetFactor times the base latency, plus targetSlack. A busy log
// needs more than twice the base latency, because a batch also waits for the syncs in progress.
const (
	targetFactor = 3
	targetSlack  = 10 * time.Millisecond
)

// A probe lasts probeRounds rounds. Periodic probes are at least probePeriod and probeSpacing base
// latencies apart, which bounds the throughput that they cost.
const (
	probeRounds  = 5
	probePeriod  = 2 * time.Second
	probeSpacing = 256
)

// window limits the cost of the requests that this member has proposed and not yet applied. A
// backlog then waits in the fairQueue, where a request can overtake it, and not in the log.
//
// The size follows the latency from proposal to apply, and changes once per round, which is the
// flight of one batch. A probe measures the base latency, which the disks and links need without a
// backlog, by using probeWindow for a few rounds. See docs/decisions/0260-fair-writes.md.
type window struct {
	size    int64
	base    time.Duration
	limited bool   // the window has held back a request in this round
	round   uint64 // the round ends when a batch with a higher sequence number is applied
	logTime int64  // log time at the end of the last round
	slow    int    // consecutive rounds that exceeded the target
	probing int    // remaining rounds of the probe
	samples [probeRounds]time.Duration
}

// limit returns the cost in flight at which the window is full.
func (w *window) limit() int64 {
	if w.probing > 0 {
		return probeWindow
	}
	return w.size
}

// endRound adjusts the window to the latency of the batch that ended a round. logTime is the log's
// time in milliseconds, and perPeer the cost that the average other member had in flight.
func (w *window) endRound(latency time.Duration, logTime, perPeer int64) {
	limited, previous := w.limited, w.logTime
	w.limited, w.logTime = false, logTime
	switch {
	case previous == 0:
		w.base = latency
		return
	case w.probing > 0:
		w.probing--
		if w.samples[w.probing] = latency; w.probing == 0 {
			slices.Sort(w.samples[:])
			w.base = w.samples[1] // the first rounds drain the backlog, and the fastest may be an outlier
		}
		return
	}
	// A base that was measured during a stall or a catch-up would also postpone the next probe.
	w.base = min(w.base, targetFactor*latency+targetSlack)
	target := targetFactor*w.base + targetSlack
	if limited || latency > target {
		w.size = max(w.size*int64(2048*target/(target+latency))/1024, w.size/2)
	}
	// A member with a higher target, or a release without a window, must not displace this member.
	w.size = min(max(w.size, perPeer/4, minWindow), maxWindow)
	if w.slow++; latency <= target {
		w.slow = 0
	}
	outdated := w.size == minWindow && w.slow > probeRounds // the disks or links have become slower

	// The members must probe together, or each would measure the backlog of the others. They share
	// the log's time, and their periods are powers of two.
	shift := bits.Len64(uint64(max(probePeriod, probeSpacing*w.base).Milliseconds()))
	if logTime>>shift != previous>>shift || outdated {
		w.probing, w.slow = probeRounds, 0
	}
}

// Each lane holds one window of requests in flight. While the main lane is full, a flow with a load
// of at most quietLoad uses the quiet lane.
const (
	mainLane = iota
	quietLane

	quietLoad = 64 << 10
)

// admitLocked returns the next request that the window admits and its lane, or nil.
func (p *proposals) admitLocked() (*waiter, int) {
	if p.queue.length == 0 {
		return nil, 0
	}
	if p.flying[mainLane] < p.window.limit() {
		return p.queue.next(), mainLane
	}
	p.window.limited = true
	if w := p.queue.first(byLoad); w.flow.internal || w.flow.load <= quietLoad && p.flying[quietLane] < p.window.limit() {
		return w, quietLane
	}
	return nil, 0
}

// landLocked frees a batch's share of the window.
func (p *proposals) landLocked(s *slot) {
	for lane, cost := range s.cost {
		p.flying[lane] -= cost
	}
	s.cost = [2]int64{}
}

// measure reports applied entries to the window. It must be called before applied.
func (p *proposals) measure(entries []state.Entry, batches []state.AppliedBatch, logTime int64, now time.Time, peers int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range batches {
		b := &batches[i]
		if b.Proposal.Member != p.name.Member || b.Proposal.Boot != p.name.Boot {
			for len(entries) > 1 && entries[0].Index < b.Index {
				entries = entries[1:]
			}
			p.foreign += int64(len(entries[0].Data) + requestCost*len(b.Results))
		} else if s := &p.ring[b.Proposal.Seq%ringSlots]; s.seq == b.Proposal.Seq && s.seq > p.window.round && !s.lost {
			p.window.round = p.name.Seq
			p.window.endRound(max(now.Sub(s.taken), 0), logTime, (p.foreign-s.foreign)/int64(max(peers, 1)))
		}
	}
}
