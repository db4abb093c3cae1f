package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
)

// readWaiter is one caller of ReadIndex.
type readWaiter struct {
	done  chan uint64 // capacity 1; the index
	index uint64      // confirmed, but not applied here yet
	gone  bool        // the caller has given up; guarded by Replica.mu
}

// ReadIndex returns an index that covers every write that any member acknowledged before the call. It returns after a quorum has
// confirmed the index and this member's machine has applied it. If the leader changes, it goes on waiting until ctx ends.
func (r *Replica) ReadIndex(ctx context.Context) (uint64, error) {
	if r.solo.Load() || faultinject.LocalRead.Planted() {
		return r.applied.Load(), nil
	}
	w := &readWaiter{done: make(chan uint64, 1)}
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
	if len(group) >= 1024 && r.member.lead == 0 { // while there is no leader, no round ends and the group only grows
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
			case d.Index <= applied:
				w.done <- d.Index
			default:
				r.indexed = append(r.indexed, w)
			}
		}
		delete(r.groups, t)
	}
}

// appliedTo wakes the readers that wait for index to be applied. The goroutine that has applied it calls this.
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

// updateSolo records whether reads need no round. That is so while this member is the only voter, leads, and has applied an entry of
// its term, and so everything that was acknowledged before. No other member can commit anything without this member's vote, and it
// votes on the loop, after this state has ended.
func (r *Replica) updateSolo() { r.solo.Store(r.member.sole() && r.member.leadership().Self) }

// confID names one proposed configuration change: the run of the member that proposed it, and a number.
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

// splitConfContext returns the id that ProposeConf has put before the change's data, and the data, which is never nil.
func splitConfContext(context []byte) (confID, []byte) {
	if len(context) < 16 {
		return confID{}, []byte{}
	}
	return confID{binary.BigEndian.Uint64(context), binary.BigEndian.Uint64(context[8:])}, context[16:]
}

// ProposeConf proposes a change of the membership on the leader, and waits until it is applied there and here. If the machine refuses
// the change, its error is returned as it is. While there is no leader, or another change is under way, it waits.
// ErrLeaderChanged, ErrUnreachable and errors of ctx leave the outcome unknown.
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

// errNotLeader is the answer of a member that does not lead to a request for the leader. The request has had no effect.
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

// proposeConfs proposes the waiting changes as far as raft accepts them: one at a time.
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

// confsApplied answers the callers whose changes were applied, and proposes the next one.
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
			continue // applyConf has already refused it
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

var errUndecided = fault.New(fault.Internal, "the machine did not decide on a configuration change")

// failConfs answers the callers whose changes were proposed in an earlier term: the outcome is unknown.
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

// failWaiters returns every batch with an unknown outcome to Source. Waiting callers notice by themselves that Run has ended.
func (r *Replica) failWaiters() {
	for ticket := range r.held {
		data, _ := r.takeHeld(ticket)
		r.lost(data, ErrLeaderChanged)
	}
}
