package core

import (
	"maps"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

// keptFlightBytes limits the answers that flights keeps until the next tick.
const keptFlightBytes = 32 << 20

// flights lets identical lookups share one read. Thousands of callers may be woken by the same change,
// and they get their turns one after another, so a large answer is kept until the next tick.
type flights struct {
	mu      sync.Mutex
	byQuery map[catalog.Query]*flight
	kept    int64 // bytes
}

// flight is one read. Its answer is at least as new as revision.
type flight struct {
	machine  *state.Machine
	revision int64
	done     chan struct{}
	answer   datedAnswer
	ok       bool
}

// do returns an answer to q that is at least as new as the revision needed. The answer is shared.
func (f *flights) do(m *state.Machine, work *turns.Work, q catalog.Query, needed int64) (datedAnswer, error) {
	id, _ := querySpace(q)
	space := m.Space(id)
	for {
		f.mu.Lock()
		compacted, other := max(space.CompactRevision(), 0), f.byQuery[q]
		if other == nil || other.machine != m || other.revision < max(needed, compacted) {
			break
		}
		f.mu.Unlock()
		if <-other.done; other.ok { // a read in progress blocks only on storage
			s := other.answer
			s.compacted = max(s.compacted, uint64(compacted))
			return s, nil
		}
	}
	own := &flight{machine: m, revision: space.Revision(), done: make(chan struct{})}
	f.byQuery[q] = own
	f.mu.Unlock()
	defer f.land(q, own)
	s, err := readAnswer(m, work, q)
	s.shared = true
	own.answer, own.ok = s, err == nil
	return s, err
}

// land ends a flight, and keeps it if its answer is large.
func (f *flights) land(q catalog.Query, own *flight) {
	defer close(own.done)
	bytes := own.answer.Bytes()
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.byQuery[q] != own:
	case own.ok && bytes > turns.Small && f.kept+bytes <= keptFlightBytes:
		f.kept += bytes
	default:
		delete(f.byQuery, q)
	}
}

// expire drops the flights that have ended.
func (f *flights) expire() {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.byQuery, func(_ catalog.Query, x *flight) bool { return wait.Closed(x.done) })
	f.kept = 0
}

// clone copies the slices and the map of an answer, so that each caller may reorder and truncate
// its own copy.
func (s datedAnswer) clone() datedAnswer {
	s.Pairs, s.Keys, s.Nodes, s.Services = slices.Clone(s.Pairs), slices.Clone(s.Keys), slices.Clone(s.Nodes), slices.Clone(s.Services)
	s.Instances, s.Checks, s.Sessions = slices.Clone(s.Instances), slices.Clone(s.Checks), slices.Clone(s.Sessions)
	s.Names = maps.Clone(s.Names)
	return s
}
