package onemember

import (
	"context"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// Log commits and applies every proposal immediately, on the proposer's goroutine.
type Log struct {
	core  *core.Core
	clock func() time.Time
	keep  bool // entries are kept for AppliedAfter

	applying sync.Mutex // held while an entry is applied; taken before mu

	mu            sync.Mutex
	index, term   uint64
	busy, pending bool
	deposed       bool
	entries       []replica.Entry
	held          uint64
}

// Wake applies the pending proposals, unless another goroutine is already applying them.
func (l *Log) Wake() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending = true
	if l.busy {
		return
	}
	l.busy = true
	for l.pending {
		l.pending = false
		l.mu.Unlock()
		for {
			data, ok := l.core.Next(1 << 20)
			if !ok {
				break
			}
			state.StampBatch(data, l.clock().UnixMilli())
			if _, err := l.apply(replica.Entry{Data: data}); err != nil {
				panic(err) // the machine rejected a proposal from core, so the fuzz target has found a bug
			}
		}
		l.mu.Lock()
	}
	l.busy = false
}

func (l *Log) apply(e replica.Entry) ([]replica.Decision, error) {
	l.applying.Lock()
	defer l.applying.Unlock()
	l.mu.Lock()
	l.index++
	e.Index, e.Term = l.index, l.term
	if l.keep {
		l.entries = append(l.entries, replica.Entry{Index: e.Index, Term: e.Term, Data: slices.Clone(e.Data), Conf: slices.Clone(e.Conf)})
	}
	l.mu.Unlock()
	return l.core.Apply([]replica.Entry{e})
}

// Append commits requests as if another member had proposed them, and discards their results.
func (l *Log) Append(who policy.Principal, requests ...state.Request) error {
	var calls []state.Call
	for _, r := range requests {
		calls = append(calls, state.Call{Who: who, Request: r})
	}
	data, err := state.EncodeBatch(state.Proposal{Member: Member + 1, Boot: 1, Seq: l.Status().Applied + 1}, calls)
	if err == nil {
		state.StampBatch(data, l.clock().UnixMilli())
		_, err = l.apply(replica.Entry{Data: data})
	}
	return err
}

// ReadIndex implements core's Log.
func (l *Log) ReadIndex(context.Context) (uint64, error) { return l.Status().Applied, nil }

// Confirm implements core's Log.
func (l *Log) Confirm(context.Context) error { return nil }

// Backlog implements core's Log. The backlog is always empty.
func (l *Log) Backlog() replica.Backlog {
	s := l.Status()
	if !s.Self {
		s.Term = 0
	}
	return replica.Backlog{Term: s.Term, Applied: s.Applied, Committed: s.Applied}
}

// CommittedAfter implements core's Log.
func (l *Log) CommittedAfter(_ context.Context, index, maxBytes uint64) ([]replica.Entry, bool, error) {
	return l.AppliedAfter(index, maxBytes)
}

// ProposeConf implements core's Log.
func (l *Log) ProposeConf(_ context.Context, c replica.Change) error {
	decisions, err := l.apply(replica.Entry{Conf: c.Data})
	if err != nil {
		return err
	}
	return decisions[0].Err
}

// TransferLeader implements core's Log.
func (l *Log) TransferLeader(context.Context, uint64) error { return nil }

// Status implements core's Log.
func (l *Log) Status() replica.Status {
	l.mu.Lock()
	defer l.mu.Unlock()
	return replica.Status{Leader: Member, Self: !l.deposed, Term: l.term, Committed: l.index, Applied: l.index}
}

// Elect makes the member the leader of the next term, which begins with an empty entry.
func (l *Log) Elect() {
	l.mu.Lock()
	l.term, l.deposed = l.term+1, false
	l.mu.Unlock()
	if _, err := l.apply(replica.Entry{}); err != nil {
		panic(err)
	}
}

// Depose makes Status report that the member is not the leader.
func (l *Log) Depose() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deposed = true
}

// AppliedAfter is like replica.Replica.AppliedAfter, but has no size limit.
func (l *Log) AppliedAfter(index, _ uint64) (entries []replica.Entry, ok bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if index >= l.index {
		return nil, true, nil
	}
	if wanted := l.index - index; wanted <= uint64(len(l.entries)) {
		return slices.Clone(l.entries[uint64(len(l.entries))-wanted:]), true, nil
	}
	return nil, false, nil
}

// Truncate discards all entries so far.
func (l *Log) Truncate() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries = nil
}

// Hold records the index for Held. Truncate ignores it.
func (l *Log) Hold(_ any, h replica.Hold) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = h.After
}

// Held returns the index passed to the last call to Hold.
func (l *Log) Held() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held
}

// Entries returns the entries that the log retains.
func (l *Log) Entries() []replica.Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.entries)
}
