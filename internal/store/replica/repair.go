package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/raft/v3"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/storage"
)

// A member whose state fails verification fetches a complete state from another member. It keeps
// its log and vote, so all of its promises to other members still hold. The state is transferred
// and installed like a snapshot, with two differences, because raft did not request it and would
// reject it:
//
//   - If the state is older than this member's applied index, the missing entries are replayed from
//     the log.
//   - Raft is restarted on the new state and the log, as after a process restart (see restartRaft).
//     Until then the loop is paused: it neither steps messages nor proposes.
//
// The member keeps running during the repair as long as entries can be applied to the corrupt
// state. Otherwise the applier stalls: entries are still written to the log and count toward the
// quorum, but the member serves no reads or writes.

// methodState asks a member for its complete state, at or after the index in the payload. The call
// returns once the state is installed.
const methodState = "replica/state"

const (
	repairRetryTicks = 10 // initial number of ticks between rounds of requests
	// repairTimeoutTicks is the number of ticks for which a member that requires a new state keeps
	// running while no peer appears able to provide one.
	repairTimeoutTicks = 600
	stateTimeout       = 9 * time.Minute // timeout for one request; a transfer that takes longer still completes
)

var (
	// errAlsoCorrupt is returned by a member whose own state is also corrupt. Peers compare its
	// text, so the text must not change.
	errAlsoCorrupt   = fault.New(fault.Conflict, "the state of this member is damaged too")
	errReceiving     = errors.New("another snapshot is being received")
	errStateReplaced = fault.New(fault.Exhausted, "the state was replaced while it was being sent")
	errSending       = fault.New(fault.Exhausted, "a snapshot is already being sent to that member")
)

// errNoCopy carries the hint for a member that exits because its repair has failed.
var errNoCopy = storage.ErrCorrupt.WithHint("keep the data directory, because it may hold the only intact copy of some data. " +
	"Start all members, so that the repair can continue. If the repair fails while all members run, restore a backup with `holdfast restore`")

// repair tracks the replacement of a corrupt state.
type repair struct {
	wanted    atomic.Bool   // accept a new state from any member that sends one
	stalled   atomic.Bool   // entries cannot be applied, because the state is corrupt or absent
	needed    atomic.Bool   // the member must stop soon unless it gets a new state
	lastStall atomic.Uint64 // index of the last stall; a second stall at the same index means that replacing the state did not help

	since      time.Time // guarded by Replica.mu, as is waitReason; zero if no repair is in progress
	waitReason string

	paused bool     // raft is paused; owned by the loop, as is acked
	acked  position // entry that peers reported as acknowledged by this member while raft was paused
}

// markCorrupt writes the layout.Corrupt file. clearCorruptMark removes it.
func (s *Store) markCorrupt() error {
	return seal.WriteFile(s.fs, s.ring, s.path(layout.Corrupt), binary.BigEndian.AppendUint64([]byte{1}, s.state.Load()))
}

func (s *Store) clearCorruptMark() error {
	if err := s.fs.Remove(s.path(layout.Corrupt)); err != nil && !isNotExist(err) {
		return err
	}
	return nil
}

// MarkedCorrupt reports whether the current state was found to be corrupt in an earlier run.
func (s *Store) MarkedCorrupt() bool {
	data, err := seal.ReadFile(s.fs, s.ring, s.path(layout.Corrupt))
	if err != nil || len(data) != 9 || data[0] != 1 {
		return false // the file is missing or corrupt; any corruption of the state will be detected again
	}
	return binary.BigEndian.Uint64(data[1:]) == s.state.Load()
}

// CanReplayFrom reports whether the log contains the entries that follow a state at the given
// index. A false result means that the state is older than the member's most recent state.
func (s *Store) CanReplayFrom(applied uint64) bool {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	return applied >= s.log.start.index
}

// Repair starts replacing this member's corrupt state with a copy from another member, and returns
// without waiting. The needed argument indicates that the corrupt data has been requested, in which
// case the member stops if no replacement is available. Repair returns false if there are no other
// members or if Options.Repairs is false.
func (r *Replica) Repair(reason error, needed bool) bool {
	if !r.o.Repairs || r.Status().alone() && !r.o.StateCorrupt {
		return false
	}
	if needed {
		r.repair.needed.Store(true)
	}
	r.mu.Lock()
	inProgress := !r.repair.since.IsZero()
	if !inProgress {
		r.repair.since = r.o.Clock.Now()
		r.repair.wanted.Store(true)
	}
	r.mu.Unlock()
	if inProgress {
		return true
	}
	r.logger.Warn("this member's state is corrupt; fetching a new state from another member and keeping the log and vote", "error", reason)
	r.peers.workers.Go(func() { r.fetchState(reason) })
	return true
}

// alone reports whether the cluster has no other member.
func (s Status) alone() bool { return len(s.Peers) == 0 }

// stall reports whether the member can keep running even though entries cannot be applied. The
// member can keep running if the state is corrupt and another member may have an intact copy. stall
// is called by the goroutine that applies entries.
func (r *Replica) stall(err error) bool {
	at := r.applied.Load() + 1
	if !errors.Is(err, storage.ErrCorrupt) || r.repair.lastStall.Swap(at) == at || !r.Repair(err, true) {
		return false
	}
	r.logger.Warn("cannot apply entries to the corrupt state; this member will not serve reads or writes until the state is replaced", "entry", at)
	r.repair.stalled.Store(true)
	return true
}

// fetchState asks the other members in turn until one has sent its state.
func (r *Replica) fetchState(reason error) {
	if err := r.store.markCorrupt(); err != nil && !errors.Is(err, syscall.ENOSPC) { // the corruption would be found again
		r.halt(err)
		return
	}
	lastProgress := r.o.Clock.Now()
	backoff, doublings := wait.Backoff{First: r.o.Tick * repairRetryTicks, Limit: r.o.Tick * repairTimeoutTicks / 2}, 0
	for r.repair.wanted.Load() {
		r.stepDown()
		waitReason, alsoCorrupt := "no other member is connected", false
		for _, id := range r.sources() {
			if r.lacksSpace() != nil {
				break
			}
			err := r.requestState(id)
			if err == nil || !r.repair.wanted.Load() {
				return
			}
			waitReason = fmt.Sprintf("member %x: %v", id, err)
			if errors.Is(err, errAlsoCorrupt) { // back off, because each request makes the peer read its state up to the corruption
				alsoCorrupt = true
				doublings++
			}
			f := fault.From(err)
			if f.Kind == fault.Unsupported {
				waitReason = fmt.Sprintf("member %x runs a release that cannot send its state on request; upgrade that member", id)
			}
			if f.Kind == fault.Unsupported || f.Kind == fault.Exhausted || errors.Is(err, context.DeadlineExceeded) {
				lastProgress = r.o.Clock.Now()
			}
			r.setRepairWaitReason(waitReason)
		}
		if alsoCorrupt {
			err := r.composeState()
			if err == nil || !r.repair.wanted.Load() {
				return
			}
			waitReason = fmt.Sprintf("no member has an intact state, and assembling one from several members failed: %v", err)
		}
		if err := r.lacksSpace(); err != nil { // an intact state exists, so the member keeps running
			waitReason, lastProgress = "the disk has no room for a second copy of the state: "+err.Error(), r.o.Clock.Now()
		}
		r.setRepairWaitReason(waitReason)
		if r.repair.needed.Load() && r.o.Clock.Now().Sub(lastProgress) > repairTimeoutTicks*r.o.Tick {
			r.halt(fault.Advise(fmt.Errorf("the state is corrupt, and no other member has sent an intact copy (%s): %w", waitReason, reason), errNoCopy))
		}
		select {
		case <-r.o.Clock.After(backoff.Delay(doublings)):
		case <-r.stop:
			return
		}
	}
}

// stepDown transfers leadership away, because a leader must be able to apply entries. If no other
// member can take over, this member remains the leader.
func (r *Replica) stepDown() {
	if !r.Status().Self {
		return
	}
	ctx, cancel := context.WithTimeout(r.peers.ctx, 2*r.o.Tick*time.Duration(r.o.ElectionTicks))
	defer cancel()
	if err := r.handOver(ctx); err != nil {
		r.logger.Info("failed to transfer leadership", "error", err)
	}
}

// setRepairWaitReason records why no new state has arrived yet, and logs the reason when it
// changes.
func (r *Replica) setRepairWaitReason(why string) {
	r.mu.Lock()
	same := r.repair.since.IsZero() || r.repair.waitReason == why
	if !same {
		r.repair.waitReason = why
	}
	r.mu.Unlock()
	if !same {
		r.logger.Warn("still waiting for a new state", "reason", why)
	}
}

// sources returns the connected members, which can be asked for their state. A member that could
// not open its state knows no peer addresses, but its peers still dial it.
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

// requestState requests a member's state and waits until it is installed locally or the attempt
// fails.
func (r *Replica) requestState(id uint64) error {
	least, _ := r.log.FirstIndex() // never fails
	least = max(least-1, r.o.Machine.State().Applied)
	r.Hold(repairHolder{}, Hold{After: max(least, 1), ExtraBytes: math.MaxInt64}) // the size of the state is unknown
	ctx, cancel := context.WithTimeout(r.peers.ctx, stateTimeout)
	defer cancel()
	_, err := r.Call(ctx, id, methodState, binary.AppendUvarint(nil, least))
	return err
}

// serveState sends this member's state to the caller and waits until the caller has installed it.
func (r *Replica) serveState(ctx context.Context, _ policy.Principal, payload []byte) ([]byte, error) {
	d := reader{wire.Reader{B: payload}}
	least := d.Uvarint()
	if err := d.end(methodState); err != nil {
		return nil, err
	}
	if r.repair.stalled.Load() {
		return nil, errAlsoCorrupt
	}
	soon, cancel := context.WithTimeout(ctx, linkDeadline)
	defer cancel()
	if err := r.waitApplied(soon, least); err != nil {
		return nil, err
	}
	sent := make(chan error, 1)
	if err := r.onLoop(ctx, func() {
		if r.repair.paused {
			sent <- errSending
		} else if p := r.beginSending(Caller(ctx)); p == nil {
			sent <- errSending
		} else {
			r.startSending(p, r.member.term, false, func(err error) { sent <- err })
		}
	}); err != nil {
		return nil, err
	}
	select {
	case err := <-sent:
		if errors.Is(err, storage.ErrCorrupt) {
			err = errAlsoCorrupt
		}
		return nil, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// composeState installs a state assembled from the readable parts of several members' states.
func (r *Replica) composeState() error {
	if r.o.Compose == nil {
		return errAlsoCorrupt
	}
	if err := r.staging.enter(&transfer{}); err != nil {
		return err
	}
	defer r.staging.leave()
	s, term, err := r.o.Compose(r.peers.ctx, r.sources())
	if err != nil {
		return err
	}
	state := s.State()
	conf := confState(state.Members)
	r.logger.Info("assembling a state from the intact data of several members", "index", state.Applied)
	rec := &received{number: r.store.state.Load() + 1, done: make(chan error, 1)}
	rec.head = snapshotHead{term, position{state.Applied, term}, conf.Voters, conf.Learners}
	in, out := io.Pipe()
	r.peers.workers.Go(func() {
		_, err := s.WriteTo(out)
		_ = out.CloseWithError(err) // never fails
	})
	err = r.adopt(in, rec, func() { r.replaceState(rec) })
	return errors.Join(err, in.Close(), s.Close())
}

// replaceState pauses raft and tells the appender to replace the machine's state with the received
// state.
func (r *Replica) replaceState(rec *received) {
	if _, err := r.runEffects(0); err != nil { // carry out pending effects so that none are lost
		r.halt(err)
		return
	}
	r.repair.paused = true
	r.appending++
	r.appends.put(appendWork{received: rec})
}

// installReplacement installs a state that raft did not request. The appender calls it while the
// applier is idle.
func (r *Replica) installReplacement(w *appendWork) error {
	// The log is trimmed on this goroutine, so the result of checkLogFollows holds during install.
	err := cmp.Or(r.checkLogFollows(w.received.head), r.catchUp(w.received.staged))
	if err != nil {
		w.received.done <- err // the receiver discards the state
	} else if _, err := r.install(w); err != nil {
		return fmt.Errorf("failed to install the new state: %w", err)
	} else if err := r.store.clearCorruptMark(); err != nil {
		return err
	}
	r.box.put(event{do: func() {
		if err := r.restartRaft(err == nil); err != nil {
			r.halt(fmt.Errorf("failed to resume with the new state: %w", err))
		}
	}})
	return nil
}

// checkLogFollows returns an error if the log has been trimmed beyond the index at which a
// replacement was copied. Installing that state would reset the log, and drop acknowledged entries.
func (r *Replica) checkLogFollows(h snapshotHead) error {
	if !r.store.CanReplayFrom(h.index) {
		return fmt.Errorf("this member's log no longer continues from entry %d: %w", h.index, errNotNeeded)
	}
	return nil
}

// catchUp replays log entries onto a received state until it reaches this member's applied index.
func (r *Replica) catchUp(s Staged) error {
	for {
		at := s.State().Applied
		if at >= r.applied.Load() {
			return nil
		}
		entries, ok, err := r.AppliedAfter(at, maxMessage)
		if err == nil && !ok {
			err = fmt.Errorf("the log no longer contains entry %d", at)
		}
		if err == nil {
			err = s.Apply(entries)
		}
		if err != nil {
			return fmt.Errorf("failed to apply log entries to the received state: %w", err)
		}
	}
}

// restartRaft restarts raft on the machine's state and the log. As after a process restart, the
// outcome of in-flight proposals is unknown. The repaired argument says whether the state was
// replaced.
func (r *Replica) restartRaft(repaired bool) error {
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
		r.logger.Info("replaced the corrupt state", "applied", state.Applied, "took", r.o.Clock.Now().Sub(r.repair.since))
		r.repair.since, r.repair.waitReason = time.Time{}, ""
		r.counters.Repairs++
		r.repair.wanted.Store(false)
		r.repair.stalled.Store(false)
		r.repair.needed.Store(false)
	}
	r.mu.Unlock()
	if repaired {
		r.Hold(repairHolder{}, Hold{})
	}
	r.appending--
	r.applying = 0 // work given to the stalled applier never completed
	r.repair.paused = false
	r.peers.setAcked(r.repair.acked)
	r.setMembers(state)
	r.failConfs()
	r.box.wake()
	return nil
}

// startWithoutState creates a paused Member that waits for a state. The paused Member does not vote
// or accept entries, because the cluster membership is unknown.
func (r *Replica) startWithoutState() error {
	r.repair.stalled.Store(true)
	r.repair.paused = true
	return r.startMember(raft.NewMemoryStorage(), 0)
}
