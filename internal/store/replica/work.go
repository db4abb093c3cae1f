package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/diskspace"
)

// appendWork is a work item for the appender: a raft message or the function do.
type appendWork struct {
	message  *pb.Message
	received *received // staged state for the message's snapshot or, if message is nil, the replacement for a corrupt state
	do       func() error
}

// applyWork is a work item for the applier: a raft message, or a function do that must not run
// concurrently with Machine.Apply.
type applyWork struct {
	message *pb.Message
	do      func()
	quiet   bool // the loop did not request do and is not waiting for it
}

// applied is a raft message that the machine has applied.
type applied struct {
	message   *pb.Message
	decisions []Decision
	state     *State // set after a configuration change
	do        bool   // the work was a function, not a message
}

// installed is a snapshot that is now the machine's state.
type installed struct {
	message *pb.Message
	state   State
}

// runAppender writes to the log. It takes all queued work, writes one frame per message, and syncs
// once.
func (r *Replica) runAppender() {
	var work []appendWork
	var messages []*pb.Message
	for {
		var ok bool
		if work, ok = r.appends.take(work); !ok {
			return
		}
		messages = messages[:0]
		for i := range work {
			w := &work[i]
			if w.message != nil && w.message.GetSnapshot() == nil {
				messages = append(messages, w.message)
				continue
			}
			if !r.appendBatch(messages) {
				return
			}
			messages = messages[:0]
			if err := r.runBarrierWork(w); err != nil {
				r.halt(err)
				return
			}
		}
		if !r.appendBatch(messages) {
			return
		}
	}
}

func (r *Replica) appendBatch(messages []*pb.Message) bool {
	if len(messages) == 0 {
		return true
	}
	began := r.o.Clock.Now()
	r.disk.began.Store(&began)
	if err := r.appendAll(messages); err != nil {
		r.halt(err)
		return false
	}
	r.disk.began.Store(nil)
	for _, m := range messages {
		r.box.put(event{appended: m})
	}
	return true
}

func (r *Replica) runBarrierWork(w *appendWork) error {
	if w.do != nil {
		return w.do()
	}
	// Wait for the applier twice. The applier reports results only after finishing a whole batch of
	// work, so only the second wait guarantees that all earlier results have been sent to the loop.
	for range 2 {
		idle := make(chan struct{})
		r.applies.put(applyWork{do: func() { close(idle) }, quiet: true})
		select {
		case <-idle:
		case <-r.stop:
			return ErrStopped
		}
	}
	return r.installStaged(w)
}

// installStaged installs a received state while the applier is idle.
func (r *Replica) installStaged(w *appendWork) error {
	if w.message == nil {
		return r.installReplacement(w)
	}
	state, err := r.install(w)
	if err != nil {
		return fmt.Errorf("failed to install a snapshot: %w", err)
	}
	r.box.put(event{installed: &installed{w.message, state}})
	return nil
}

// appendAll persists messages. It writes one frame for each message that needs one and then syncs
// once.
func (r *Replica) appendAll(messages []*pb.Message) error {
	// gofail: var raftBeforeSave struct{}

	began := r.o.Clock.Now()
	for _, m := range messages {
		if err := r.log.append(hardOf(m), m.GetEntries()); err != nil {
			return err
		}
	}
	if err := r.syncLog(began); err != nil || r.o.Observer == nil {
		return err
	}
	if first, last := span(messages); last != 0 {
		r.o.Observer.Synced(first, last, began, r.o.Clock.Now())
	}
	return nil
}

// span returns the indexes of the first and last entries in messages, or zeros if there are none.
// After a leader change, a later message may overwrite earlier entries, so first is the lowest
// index in any message.
func span(messages []*pb.Message) (first, last uint64) {
	for _, m := range messages {
		if entries := m.GetEntries(); len(entries) > 0 {
			if from := entries[0].GetIndex(); first == 0 || from < first {
				first = from
			}
			last = entries[len(entries)-1].GetIndex()
		}
	}
	return first, last
}

// syncLog makes the appends since began durable. The reported latency starts at began, because an
// append that starts a segment also waits for the disk.
func (r *Replica) syncLog(began time.Time) error {
	if r.log.synced {
		return nil
	}
	begin := r.o.Clock.Now()
	if err := r.log.sync(); err != nil {
		return err
	}
	took := r.o.Clock.Now().Sub(begin)
	r.disk.took.Store(int64(took))
	r.count(func(c *Counters) { c.SyncSeconds += took.Seconds() })
	took += begin.Sub(began)
	if r.o.OnSync != nil {
		r.o.OnSync(took)
	}
	if took > slowSync {
		r.logger.Warn("slow log sync; the disk may be overloaded", "sync", took)
	}
	// gofail: var raftAfterSave struct{}
	return nil
}

// slowSync is the sync duration above which a warning is logged. Slow syncs delay heartbeats and
// can cost the leader its leadership.
const slowSync = 500 * time.Millisecond

// hardOf returns the hard state that an append carries, or nil.
func hardOf(m *pb.Message) *hardState {
	if m == nil || m.Vote == nil {
		return nil // raft sets term, vote and commit together
	}
	return &hardState{m.GetTerm(), m.GetVote(), m.GetCommit()}
}

// runApplier applies entries. It passes all queued entries to the machine in one call, except that
// each configuration change is passed on its own.
func (r *Replica) runApplier() {
	var work []applyWork
	for {
		var ok bool
		if work, ok = r.applies.take(work); !ok {
			return
		}
		done, err := r.applyAll(work)
		if err != nil {
			r.halt(err)
			return
		}
		for i := range done {
			r.box.put(event{applied: &done[i]})
		}
	}
}

func (r *Replica) applyAll(work []applyWork) ([]applied, error) {
	done := make([]applied, 0, len(work))
	var run []Entry
	for i := range work {
		w := &work[i]
		if !w.quiet {
			done = append(done, applied{message: w.message, do: w.message == nil})
		}
		if w.do != nil {
			if err := r.applyRun(run); err != nil {
				return nil, err
			}
			run = nil
			w.do()
			continue
		}
		for _, e := range w.message.GetEntries() {
			if e.GetType() == pb.EntryNormal {
				run = append(run, Entry{Index: e.GetIndex(), Term: e.GetTerm(), Data: e.GetData()})
				continue
			}
			if err := r.applyRun(run); err != nil {
				return nil, err
			}
			run = nil
			if err := r.applyConf(e, &done[len(done)-1]); err != nil {
				return nil, err
			}
		}
	}
	err := r.applyRun(run)
	if r.repair.stalled.Load() { // do not report unapplied entries to raft
		done = slices.DeleteFunc(done, func(a applied) bool {
			return !a.do && a.message.GetEntries()[len(a.message.GetEntries())-1].GetIndex() > r.applied.Load()
		})
	}
	return done, err
}

func (r *Replica) applyRun(run []Entry) error {
	if len(run) == 0 {
		return nil
	}
	_, err := r.apply(run)
	return err
}

// applyConf passes one configuration change to the machine and records its decision.
func (r *Replica) applyConf(e *pb.Entry, done *applied) error {
	if e.GetType() != pb.EntryConfChangeV2 {
		return fmt.Errorf("entry %d has unexpected type %s", e.GetIndex(), e.GetType())
	}
	_, context, err := decodeConf(e)
	if err != nil {
		return err
	}
	_, data := splitConfContext(context)
	// gofail: var beforeApplyOneConfChange struct{}
	decisions, err := r.apply([]Entry{{Index: e.GetIndex(), Term: e.GetTerm(), Conf: data}})
	if err != nil {
		return err
	}
	done.decisions = append(done.decisions, decisions...)
	state := r.o.Machine.State()
	done.state = &state
	return nil
}

// apply applies entries to the machine. It does nothing while the applier is stalled by a corrupt
// state.
func (r *Replica) apply(entries []Entry) ([]Decision, error) {
	if r.repair.stalled.Load() {
		return nil, nil
	}
	decisions, err := r.o.Machine.Apply(entries)
	if err != nil && r.stall(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("failed to apply entries [%d,%d]: %w", entries[0].Index, entries[len(entries)-1].Index, err)
	}
	r.appliedTo(entries[len(entries)-1].Index)
	return decisions, nil
}

// handleApplied reports applied entries to raft and the transport.
func (r *Replica) handleApplied(a *applied) error {
	if a.do {
		return nil
	}
	changed, err := r.member.Applied(a.message, a.decisions)
	if err != nil {
		return err
	}
	r.confsApplied(a)
	if a.state != nil {
		r.setMembers(*a.state)
		if changed {
			r.logger.Info("configuration changed", "configuration", fmt.Sprintf("voters %x, learners %x", r.member.conf.GetVoters(), r.member.conf.GetLearners()))
		}
	}
	r.noteForceApplied()
	r.log.setSnapshot(r.member.applied, r.member.conf)
	if changed {
		r.publish() // which requests this member serves depends on whether it is a voter
	}
	r.updateSolo()
	for _, e := range a.message.GetEntries() {
		r.sinceCut += len(e.GetData()) + entryOverhead
	}
	return nil
}

func (r *Replica) setMembers(s State) {
	r.mu.Lock()
	r.members = s.Members
	r.mu.Unlock()
	r.peers.update(s)
	for _, id := range s.Removed {
		if id == r.store.Member() {
			r.logger.Warn("this member has been removed from the cluster")
			r.halt(ErrRemoved)
		}
	}
}

// everyTick does the periodic work.
func (r *Replica) everyTick() {
	r.proposeConfs()
	r.watchDisk()
	r.storeCommit()
	r.noteForceApplied() // a received state can replace the replay
	r.followReceivers()
	r.publish()
	if r.log.outdated() {
		r.onAppender(r.log.rollIfOutdated)
	}
	limits := r.log.limits
	many := limits.keepEntries > 0 && r.applied.Load() >= r.trimmed+max(minSegmentEntries(), min(limits.flushEntries, limits.keepEntries)/2)
	if r.member.ticks%10 == 0 || r.idle || many || r.sinceCut > int(limits.segment) {
		r.sinceCut, r.trimmed = 0, r.applied.Load()
		r.trim()
	}
}

// storeCommit writes a commit index that no append has carried to the disk for a whole tick. A
// member that restarts without a quorum applies only the entries that it knows to be committed, so it
// would otherwise forget the last write before a quiet period, which may be a revocation. A sole
// member commits its whole log when it starts.
func (r *Replica) storeCommit() {
	previous := r.unwrittenCommit
	r.unwrittenCommit = r.log.unwrittenCommit()
	if previous != 0 && previous == r.unwrittenCommit && r.appending == 0 && !r.member.soleMember() {
		r.onAppender(r.log.writeHardState)
	}
}

// trim removes segments below the machine's durable index. If the log has grown to twice its
// retention size because the machine has not flushed, trim asks the machine to flush. A sole
// member retains less than the machine buffers, so its log may grow to four times that size. Earlier
// requests would flush nearly empty memtables.
func (r *Replica) trim() {
	limits := r.log.limits
	durable, disk, cut := r.trimLog()
	stale := limits.flushEntries > 0 && r.applied.Load() >= durable+limits.flushEntries
	if (disk > min(2*limits.keep, 4*r.keepBytes()) && cut == durable || stale) && !r.flushing { // flushing does not help if a hold prevents trimming
		r.flushing = true
		r.peers.workers.Go(func() {
			if err := r.o.Machine.Flush(); err != nil && !errors.Is(err, diskspace.ErrFull) { // the log keeps the entries
				r.halt(fmt.Errorf("failed to flush the state: %w", err))
			}
			r.box.put(event{do: func() {
				r.flushing = false
				if limits.keepEntries > 0 {
					r.trimLog() // delay the next flush, because a corrupt state never reports a durable index
				}
			}})
		})
	}
}

// keepBytes returns the number of bytes of log to retain.
func (r *Replica) keepBytes() int64 {
	if limits := r.log.limits; r.member.soleMember() { // no member can lag, and a new member receives a snapshot
		return min(limits.keep, limits.segment)
	}
	return r.log.limits.keep
}

// trimLog removes segments in excess of the retention limits. It returns the machine's durable
// index, the size of the log, and the index up to which the log may be trimmed.
func (r *Replica) trimLog() (durable uint64, disk int64, cut uint64) {
	disk, _ = r.log.size()
	keep := r.keepBytes()
	limits := r.log.limits
	full := disk > keep || limits.keepEntries > 0
	if full || limits.flushEntries > 0 {
		durable = r.o.Machine.State().Durable
	}
	if !full {
		return durable, disk, 0
	}
	cut = r.cutTo(durable)
	r.onAppender(func() error {
		r.log.startCut(cut, keep, r.halt)
		return nil
	})
	return durable, disk, cut
}

// onAppender runs do on the appender, after the work that is already queued. An error stops the
// member.
func (r *Replica) onAppender(do func() error) {
	r.appending++
	r.appends.put(appendWork{do: func() error {
		defer r.box.put(event{do: func() { r.appending-- }})
		return do()
	}})
}
