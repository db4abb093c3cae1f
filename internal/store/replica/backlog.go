package replica

import (
	"context"

	"go.etcd.io/raft/v3"
)

// Backlog describes the entries that a leader has committed but not applied. A faster follower may
// already have applied and acknowledged them.
type Backlog struct {
	Term      uint64 // the term in which this member is the leader, or 0
	Applied   uint64
	Committed uint64 // no member has learned of a higher commit index from this member
}

// Backlog returns the current backlog. Unlike Status, it is never a tick old, and it takes no lock.
func (r *Replica) Backlog() Backlog {
	b := Backlog{Applied: r.applied.Load(), Committed: r.committed.Load()}
	b.Term = r.leading.Load() // read last, because committed is not updated after this member steps down
	return b
}

// publishBacklog updates the value returned by Backlog. The loop calls it before it sends messages.
func (r *Replica) publishBacklog() {
	if m := r.member; m.role == raft.StateLeader {
		r.committed.Store(m.commit)
		r.leading.Store(m.term)
	} else {
		r.leading.Store(0)
	}
}

// Confirm is like ReadIndex, but does not wait for the machine. If this member is the leader of the
// same term before and after the call, Backlog covers every write acknowledged before the call.
func (r *Replica) Confirm(ctx context.Context) error {
	_, err := r.read(ctx, false)
	return err
}

// CommittedAfter is like AppliedAfter, but returns entries up to Backlog.Committed. Followers can
// commit an entry before the leader has written it, so CommittedAfter may wait for the log.
//
// A leader has made its vote durable, and with it all earlier changes to its log. Up to
// Backlog.Committed, the log therefore contains no entry that is about to be overwritten.
func (r *Replica) CommittedAfter(ctx context.Context, index, maxBytes uint64) (entries []Entry, ok bool, err error) {
	for {
		r.mu.Lock()
		if r.logGrew == nil {
			r.logGrew = make(chan struct{})
		}
		grew := r.logGrew
		r.mu.Unlock()
		last, _ := r.log.LastIndex() // never fails
		if committed := r.committed.Load(); index < last || index >= committed {
			return r.entriesAfter(index, min(last, committed), maxBytes)
		}
		select {
		case <-grew:
		case <-ctx.Done():
			return nil, false, ctx.Err()
		case <-r.done:
			return nil, false, ErrStopped
		}
	}
}

// notifyAppended wakes the callers of CommittedAfter.
func (r *Replica) notifyAppended() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.logGrew != nil {
		close(r.logGrew)
		r.logGrew = nil
	}
}
