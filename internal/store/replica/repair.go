package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/storage"
)

// A member whose state does not verify takes a whole new one from another member. Log and vote stay, so everything that it has
// promised holds. The state comes as a snapshot does and is installed in the same steps. Two things differ, because raft did not ask
// for it and would refuse it:
//
//   - If the state is older than what this member has applied, the entries in between are applied to it from the log.
//   - Raft is started anew on the state and the log, as after a restart of the process (rejoin). Until then the loop is aside: it
//     neither steps messages nor proposes.
//
// As long as the damaged state can be applied to, the member goes on meanwhile. If it cannot, the applier is stalled: entries are
// written to the log and counted for the quorum, but no linearizable read or write is answered here.

// methodState asks a member for its whole state, at the index in the payload or later. The answer comes when it is installed.
const methodState = "replica/state"

const (
	repairPause = 10 // ticks between rounds of questions, at first
	// repairPatience is for how many ticks a member that needs a new state goes on while no other one can be hoped to have it.
	repairPatience = 600
	stateTimeout   = 9 * time.Minute // for one question; a state that takes longer still arrives
)

var (
	// errDamagedToo is the answer of a member that has no good state itself.
	errDamagedToo = fault.New(fault.Conflict, "the state of this member is damaged too")
	errReceiving  = errors.New("another snapshot is being received")
	errSending    = fault.New(fault.Exhausted, "a snapshot is being sent to that member")
)

// repair is how it stands with a state that does not verify.
type repair struct {
	wanted  atomic.Bool   // a new state is taken from whoever sends one
	stalled atomic.Bool   // nothing can be applied to the damaged state, or there is none
	needed  atomic.Bool   // the member cannot go on for long without a new one
	hold    atomic.Uint64 // the log is not cut above it meanwhile
	before  atomic.Uint64 // where the applier stalled last: if it does so again, a new state does not help

	since time.Time // under Replica.mu, like waits; zero: there is nothing to repair
	waits string

	aside bool     // the loop's, like acked: raft stands still
	acked position // what peers have said meanwhile that this member has acknowledged
}

// damagedName is the file that says which state is damaged while it is being replaced: a member that is started again goes on with that.
const damagedName = markerName + ".damaged"

// noteDamage writes that file; forgetDamage removes it.
func (s *Store) noteDamage() error {
	return seal.WriteFile(s.fs, s.ring, s.path(damagedName), binary.BigEndian.AppendUint64([]byte{1}, s.state.Load()))
}

func (s *Store) forgetDamage() error {
	if err := s.fs.Remove(s.path(damagedName)); err != nil && !isNotExist(err) {
		return err
	}
	return nil
}

// Damaged reports whether the state was found to be damaged in an earlier run and is still the same.
func (s *Store) Damaged() bool {
	data, err := seal.ReadFile(s.fs, s.ring, s.path(damagedName))
	if err != nil || len(data) != 9 || data[0] != 1 {
		return false // there is none, or it is damaged itself: then the damage is found again
	}
	return binary.BigEndian.Uint64(data[1:]) == s.state.Load()
}

// GoesOnFrom reports whether the log has what comes after a state at an index. If it has not, the state is older than the one that was there.
func (s *Store) GoesOnFrom(applied uint64) bool {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	return applied >= s.log.start.index
}

// Repair has this member take a new state from another one, because the present one does not verify. It does not wait. needed says
// that the member has to end if it gets none: something has asked for what is damaged. It reports false if there is no other member, or Options.Repairs is false.
func (r *Replica) Repair(reason error, needed bool) bool {
	if !r.o.Repairs || r.Status().alone() && !r.o.Damaged {
		return false
	}
	if needed {
		r.repair.needed.Store(true)
	}
	r.mu.Lock()
	underWay := !r.repair.since.IsZero()
	if !underWay {
		r.repair.since = r.o.Clock.Now()
		r.repair.wanted.Store(true)
	}
	r.mu.Unlock()
	if underWay {
		return true
	}
	r.logger.Warn("the state of this member is damaged: it takes a new one from another member, and keeps its log and its vote", "error", reason)
	r.peers.workers.Go(func() { r.askForState(reason) })
	return true
}

// alone reports whether the cluster has no other member.
func (s Status) alone() bool { return len(s.Peers) == 0 }

// stall reports whether the member can go on though entries cannot be applied: the state is damaged, and another member may have a
// good one. Whoever applies calls it.
func (r *Replica) stall(err error) bool {
	at := r.applied.Load() + 1
	if !errors.Is(err, storage.ErrCorrupt) || r.repair.before.Swap(at) == at || !r.Repair(err, true) {
		return false
	}
	r.logger.Warn("nothing can be applied to the damaged state: this member answers no linearizable read and no write until it has a new one", "entry", at)
	r.repair.stalled.Store(true)
	return true
}

// askForState asks the other members in turn until one has sent its state.
func (r *Replica) askForState(reason error) {
	if err := r.store.noteDamage(); err != nil {
		r.halt(err)
		return
	}
	hope := r.o.Clock.Now()
	backoff, doublings := wait.Backoff{First: r.o.Tick * repairPause, Limit: r.o.Tick * repairPatience / 2}, 0
	for r.repair.wanted.Load() {
		r.stepDown()
		waits, damagedToo := "no other member is connected", false
		for _, id := range r.sources() {
			err := r.askState(id)
			if err == nil || !r.repair.wanted.Load() {
				return
			}
			waits = fmt.Sprintf("member %x: %v", id, err)
			if errors.Is(err, errDamagedToo) { // it has read its state up to there: not every second
				damagedToo = true
				doublings++
			}
			f := fault.From(err)
			if f.Kind == fault.Unsupported {
				waits = fmt.Sprintf("member %x is of a release that cannot send its state on request: update it", id)
			}
			if f.Kind == fault.Unsupported || f.Kind == fault.Exhausted || errors.Is(err, context.DeadlineExceeded) {
				hope = r.o.Clock.Now()
			}
			r.sayRepairWaits(waits)
		}
		if damagedToo {
			err := r.composeState()
			if err == nil || !r.repair.wanted.Load() {
				return
			}
			waits = fmt.Sprintf("no member has a whole good state, and none could be composed: %v", err)
		}
		r.sayRepairWaits(waits)
		if r.repair.needed.Load() && r.o.Clock.Now().Sub(hope) > repairPatience*r.o.Tick {
			r.halt(fmt.Errorf("the state is damaged, and no other member has sent a good one (%s): %w", waits, reason))
		}
		select {
		case <-r.o.Clock.After(backoff.Delay(doublings)):
		case <-r.stop:
			return
		}
	}
}

// stepDown hands leadership over: who leads has to apply. If nobody else can lead, this member goes on.
func (r *Replica) stepDown() {
	if !r.Status().Self {
		return
	}
	ctx, cancel := context.WithTimeout(r.peers.ctx, 2*r.o.Tick*time.Duration(r.o.ElectionTicks))
	defer cancel()
	if err := r.handOver(ctx); err != nil {
		r.logger.Info("leadership was not handed over", "error", err)
	}
}

// sayRepairWaits notes why there is no new state yet, and logs it when that has changed.
func (r *Replica) sayRepairWaits(why string) {
	r.mu.Lock()
	same := r.repair.since.IsZero() || r.repair.waits == why
	if !same {
		r.repair.waits = why
	}
	r.mu.Unlock()
	if !same {
		r.logger.Warn("no new state yet", "reason", why)
	}
}

// sources are the members that can be asked. One whose state was not opened knows nobody's address, but the others come to it.
func (r *Replica) sources() []uint64 {
	t := r.peers
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[uint64]bool{}
	for id := range t.inbound {
		all[id] = true
	}
	for id := range t.peers {
		all[id] = true
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(id uint64) bool { return t.linkLocked(id) == nil })
}

// askState asks a member for its state and returns when it is installed here, or why it is not.
func (r *Replica) askState(id uint64) error {
	least, _ := r.log.FirstIndex() // never fails
	least = max(least-1, r.o.Machine.State().Applied)
	r.repair.hold.Store(max(least, 1))
	ctx, cancel := context.WithTimeout(r.peers.ctx, stateTimeout)
	defer cancel()
	_, err := r.Call(ctx, id, methodState, binary.AppendUvarint(nil, least))
	return err
}

// serveState sends this member's state to the one that asks, and waits until it is installed there.
func (r *Replica) serveState(ctx context.Context, _ policy.Principal, payload []byte) ([]byte, error) {
	d := reader{wire.Reader{B: payload}}
	least := d.Uvarint()
	if err := d.end(methodState); err != nil {
		return nil, err
	}
	if r.repair.stalled.Load() {
		return nil, errDamagedToo
	}
	soon, cancel := context.WithTimeout(ctx, linkDeadline)
	defer cancel()
	if err := r.waitApplied(soon, least); err != nil {
		return nil, err
	}
	sent := make(chan error, 1)
	if err := r.onLoop(ctx, func() {
		if p := r.takeSending(Caller(ctx)); p == nil || r.repair.aside {
			sent <- errSending
		} else {
			r.startSending(p, r.member.term, func(err error) { sent <- err })
		}
	}); err != nil {
		return nil, err
	}
	select {
	case err := <-sent:
		if errors.Is(err, storage.ErrCorrupt) {
			err = errDamagedToo
		}
		return nil, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// composeState installs a state that is made of what several members can still read.
func (r *Replica) composeState() error {
	if r.o.Compose == nil {
		return errDamagedToo
	}
	if !r.receiving.CompareAndSwap(false, true) {
		return errReceiving
	}
	defer r.receiving.Store(false)
	s, term, err := r.o.Compose(r.peers.ctx, r.sources())
	if err != nil {
		return err
	}
	state := s.State()
	conf := confState(state.Members)
	r.logger.Info("composing a state of what several members can read", "index", state.Applied)
	rec := &received{number: r.store.marker.state + 1, done: make(chan error, 1)}
	rec.head = snapshotHead{term, position{state.Applied, term}, conf.Voters, conf.Learners}
	in, out := io.Pipe()
	r.peers.workers.Go(func() {
		_, err := s.WriteTo(out)
		_ = out.CloseWithError(err) // never fails
	})
	err = r.adopt(in, rec, func() { r.replaceState(rec) }, func() {})
	return errors.Join(err, in.Close(), s.Close())
}

// replaceState has the appender exchange the machine's state for a received one. From here on raft stands still.
func (r *Replica) replaceState(rec *received) {
	if _, err := r.carryOut(0); err != nil { // nothing that was decided is forgotten
		r.halt(err)
		return
	}
	r.repair.aside = true
	r.appending++
	r.appends.put(appendWork{received: rec})
}

// exchange installs a state that raft did not ask for. The appender calls it while nothing is being applied.
func (r *Replica) exchange(w *appendWork) error {
	err := r.forward(w.received.staged)
	if err != nil {
		w.received.done <- err // the receiver throws it away
	} else if _, err := r.install(w); err != nil {
		return fmt.Errorf("install a new state: %w", err)
	} else if err := r.store.forgetDamage(); err != nil {
		return err
	}
	r.box.put(event{do: func() {
		if err := r.rejoin(err == nil); err != nil {
			r.halt(fmt.Errorf("go on with a new state: %w", err))
		}
	}})
	return nil
}

// forward applies to a received state what the log holds after it, up to where this member is.
func (r *Replica) forward(s Staged) error {
	for {
		at := s.State().Applied
		if at >= r.applied.Load() {
			return nil
		}
		entries, ok, err := r.AppliedAfter(at, maxMessage)
		if err == nil && !ok {
			err = fmt.Errorf("the log does not reach back to entry %d any more", at)
		}
		if err == nil {
			err = s.Apply(entries)
		}
		if err != nil {
			return fmt.Errorf("bring a received state up to date: %w", err)
		}
	}
}

// rejoin starts raft anew on the machine's state and the log. What was under way is open, as after a restart. repaired says that the
// state is a new one.
func (r *Replica) rejoin(repaired bool) error {
	state := r.o.Machine.State()
	if err := r.log.check(state.Applied); err != nil {
		return err
	}
	r.log.setConf(confState(state.Members))
	if err := r.startMember(r.log, state.Applied); err != nil {
		return err
	}
	r.member.votesFrom = r.o.ElectionTicks
	r.failWaiters()
	r.mu.Lock()
	for _, group := range r.groups {
		r.reading = append(r.reading, group...)
	}
	clear(r.groups)
	if repaired {
		r.logger.Info("the damaged state has been replaced", "applied", state.Applied, "took", r.o.Clock.Now().Sub(r.repair.since))
		r.repair.since, r.repair.waits = time.Time{}, ""
		r.counters.Repairs++
		r.repair.wanted.Store(false)
		r.repair.stalled.Store(false)
		r.repair.needed.Store(false)
		r.repair.hold.Store(0)
	}
	r.mu.Unlock()
	r.appending--
	r.applying = 0 // what the stalled applier was given never came back
	r.repair.aside = false
	r.peers.setAcked(r.repair.acked)
	r.setMembers(state)
	r.failConfs()
	r.box.wake()
	return nil
}

// startWithoutState makes a member that waits for a state: it votes for nobody and takes no entry, because it does not know who the
// members are.
func (r *Replica) startWithoutState() error {
	r.repair.stalled.Store(true)
	r.repair.aside = true
	return r.startMember(raft.NewMemoryStorage(), 0)
}
