package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
)

// readWaiter represents a blocked caller of ReadIndex or Confirm.
type readWaiter struct {
	done  chan uint64 // capacity 1; receives the read index
	index uint64      // confirmed by a quorum but not yet applied locally
	apply bool        // the caller waits until the index is applied
	gone  bool        // the caller has stopped waiting; guarded by Replica.mu
}

// ReadIndex returns an index that covers every write acknowledged by any member before the call. It
// returns once a quorum has confirmed the index and the local machine has applied it. If the leader
// changes, it keeps waiting until ctx is done.
func (r *Replica) ReadIndex(ctx context.Context) (uint64, error) { return r.read(ctx, true) }

func (r *Replica) read(ctx context.Context, apply bool) (uint64, error) {
	if r.solo.Load() || faultinject.LocalRead.Planted() {
		return r.applied.Load(), nil
	}
	w := &readWaiter{done: make(chan uint64, 1), apply: apply}
	r.mu.Lock()
	first := len(r.reading) == 0
	r.reading = append(r.reading, w)
	r.mu.Unlock()
	if first {
		r.box.wake()
	}
	select {
	case index := <-w.done:
		return index, nil
	case <-ctx.Done():
	case <-r.done:
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	w.gone = true
	gone := func(x *readWaiter) bool { return x.gone }
	r.reading, r.indexed = slices.DeleteFunc(r.reading, gone), slices.DeleteFunc(r.indexed, gone)
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	return 0, ErrStopped
}

// takeReaders adds the waiting readers to the next round.
func (r *Replica) takeReaders() {
	r.mu.Lock()
	readers := r.reading
	r.reading = nil
	r.mu.Unlock()
	if len(readers) == 0 {
		return
	}
	ticket := r.member.Read()
	group := append(r.groups[ticket], readers...)
	if len(group) >= 1024 && r.member.lead == 0 { // without a leader, no round completes and the group keeps growing
		r.mu.Lock()
		group = slices.DeleteFunc(group, func(w *readWaiter) bool { return w.gone })
		r.mu.Unlock()
	}
	r.groups[ticket] = group
}

func (r *Replica) readsDone(d ReadDone) {
	r.mu.Lock()
	defer r.mu.Unlock()
	applied := r.applied.Load()
	for _, t := range d.Tickets {
		for _, w := range r.groups[t] {
			w.index = d.Index
			switch {
			case w.gone:
			case d.Index <= applied || !w.apply:
				w.done <- d.Index
			default:
				r.indexed = append(r.indexed, w)
			}
		}
		delete(r.groups, t)
	}
}

// appliedTo wakes the readers that are waiting for index to be applied. It is called by the
// goroutine that applied the entry.
func (r *Replica) appliedTo(index uint64) {
	r.applied.Store(index)
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.indexed) == 0 {
		return
	}
	r.indexed = slices.DeleteFunc(r.indexed, func(w *readWaiter) bool {
		if w.index > index {
			return false
		}
		w.done <- w.index
		return true
	})
}

// updateSolo records whether reads can skip the quorum round. Reads can skip the round while this
// member is the only voter, is the leader, and has applied an entry from its own term. Applying
// such an entry implies that every previously acknowledged write has been applied. No other member
// can commit an entry without this member's vote, and the loop clears the flag before voting.
func (r *Replica) updateSolo() { r.solo.Store(r.member.soleVoter() && r.member.leadership().Self) }

// confID identifies a proposed configuration change by the proposer's run ID and a sequence number.
type confID struct{ run, number uint64 }

type confWaiter struct {
	id     confID
	change Change
	done   chan confDone // capacity 1
	gone   <-chan struct{}
	term   uint64 // the term in which it was proposed
}

type confDone struct {
	index uint64
	err   error
}

func (id confID) context(data []byte) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 16+len(data)), id.run)
	return append(binary.BigEndian.AppendUint64(b, id.number), data...)
}

// splitConfContext splits a change's context into the ID that ProposeConf prepended and the
// change's data, which is never nil.
func splitConfContext(context []byte) (confID, []byte) {
	if len(context) < 16 {
		return confID{}, []byte{}
	}
	return confID{binary.BigEndian.Uint64(context), binary.BigEndian.Uint64(context[8:])}, context[16:]
}

// ProposeConf proposes a membership change on the leader and waits until both the leader and this
// member have applied it. If the machine rejects the change, its error is returned unchanged.
// ProposeConf waits while there is no leader or another change is in progress. After
// ErrLeaderChanged, ErrUnreachable or a context error, the outcome is unknown.
func (r *Replica) ProposeConf(ctx context.Context, c Change) error {
	for {
		var index uint64
		var err error = errNotLeader
		switch lead := r.Status().Leader; {
		case lead == r.store.Member():
			index, err = r.proposeHere(ctx, c)
		case lead != 0 && r.peers.link(lead) != nil:
			index, err = r.callConf(ctx, lead, c)
		}
		if !errors.Is(err, errNotLeader) {
			if err != nil {
				return err
			}
			return r.waitApplied(ctx, index)
		}
		if err := r.waitTick(ctx); err != nil {
			return err
		}
	}
}

// errNotLeader is returned when a follower receives a request meant for the leader. The request had
// no effect.
var errNotLeader = fault.New(fault.Conflict, "not leader")

func (r *Replica) proposeHere(ctx context.Context, c Change) (uint64, error) {
	w := &confWaiter{change: c, done: make(chan confDone, 1), gone: ctx.Done()}
	if !r.box.put(event{do: func() { r.confQueue = append(r.confQueue, w); r.proposeConfs() }}) {
		return 0, ErrStopped
	}
	select {
	case d := <-w.done:
		return d.index, d.err
	case <-ctx.Done():
		return 0, ctx.Err()
	case <-r.done:
		return 0, ErrStopped
	}
}

// proposeConfs proposes the queued membership changes. Raft accepts only one change at a time, so
// the remaining changes stay queued.
func (r *Replica) proposeConfs() {
	r.confQueue = slices.DeleteFunc(r.confQueue, func(w *confWaiter) bool {
		select {
		case <-w.gone:
			return true
		default:
		}
		r.confSeq++
		w.id, w.term = confID{r.run, r.confSeq}, r.member.term
		err := r.member.ProposeConf(w.change, w.id.context(w.change.Data))
		switch {
		case errors.Is(err, ErrBusy):
			return false
		case errors.Is(err, ErrNoLeader), errors.Is(err, ErrDropped):
			w.done <- confDone{err: errNotLeader}
		case err != nil:
			w.done <- confDone{err: err}
		default:
			r.confs[w.id] = w
		}
		return true
	})
}

// confsApplied notifies the callers whose changes were applied, and proposes the next change.
func (r *Replica) confsApplied(a *applied) {
	if a.state == nil {
		return
	}
	for _, e := range a.message.GetEntries() {
		if e.GetType() == pb.EntryNormal {
			continue
		}
		_, context, err := decodeConf(e)
		if err != nil {
			continue // applyConf has already rejected it
		}
		id, _ := splitConfContext(context)
		w := r.confs[id]
		if w == nil {
			continue
		}
		delete(r.confs, id)
		d := confDone{index: e.GetIndex(), err: errUndecided}
		if i := slices.IndexFunc(a.decisions, func(d Decision) bool { return d.Index == e.GetIndex() }); i >= 0 {
			d.err = a.decisions[i].Err
		}
		w.done <- d
	}
	r.proposeConfs()
}

var errUndecided = fault.New(fault.Internal, "the state machine returned no decision for a configuration change")

// failConfs fails the changes that were proposed in an earlier term, because their outcome is
// unknown.
func (r *Replica) failConfs() {
	for id, w := range r.confs {
		if w.term != r.member.term || !r.member.Leads() {
			w.done <- confDone{err: ErrLeaderChanged}
			delete(r.confs, id)
		}
	}
	r.proposeConfs()
}

// waitApplied waits until this member has applied index.
func (r *Replica) waitApplied(ctx context.Context, index uint64) error {
	w := &readWaiter{done: make(chan uint64, 1), index: index}
	r.mu.Lock()
	if r.applied.Load() >= index {
		r.mu.Unlock()
		return nil
	}
	r.indexed = append(r.indexed, w)
	r.mu.Unlock()
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
	case <-r.done:
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.indexed = slices.DeleteFunc(r.indexed, func(x *readWaiter) bool { return x == w })
	if err := ctx.Err(); err != nil {
		return err
	}
	return ErrStopped
}

func (r *Replica) waitTick(ctx context.Context) error {
	select {
	case <-r.o.Clock.After(r.o.Tick):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-r.done:
		return ErrStopped
	}
}

// failWaiters returns every batch with an unknown outcome to Source, oldest first, because Source
// resends them in this order after a repair. Blocked callers need no notification, because they
// detect when Run returns.
func (r *Replica) failWaiters() {
	for _, ticket := range slices.Sorted(maps.Keys(r.pending)) {
		b, _ := r.takePending(ticket)
		r.lost(b.data, ErrLeaderChanged)
	}
}
