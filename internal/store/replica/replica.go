package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
)

// Replica runs one member of the cluster. It connects a Member to its log, state machine and peers.
type Replica struct {
	o      Options
	store  *Store
	log    *raftLog
	member *Member // owned by the loop
	peers  *transport
	logger *slog.Logger
	rand   *rand.Rand // guarded by randMu
	run    uint64
	randMu sync.Mutex

	box      *mailbox
	appends  *queue[appendWork]
	applies  *queue[applyWork]
	stop     chan struct{} // closed by halt
	stopOnce sync.Once
	done     chan struct{} // closed when Run has returned or can no longer start
	fatal    error         // set once, before stop is closed

	started   atomic.Bool
	oversized atomic.Pointer[oversized]
	solo      atomic.Bool // reads need no quorum round; see updateSolo
	applied   atomic.Uint64
	term      atomic.Uint64
	leading   atomic.Uint64 // Backlog.Term
	committed atomic.Uint64 // Backlog.Committed

	// These fields are used only by the loop.
	events          []event // the events currently being handled
	tickets         uint64
	pending         map[uint64]pendingBatch // batches whose outcome is not known yet, by ticket
	pendingBytes    int
	origins         []*link // the links on which to send the next Answers, in order
	appending       int     // appends that the appender has not finished
	applying        int
	staged          *received // a received snapshot that raft may accept in this iteration
	groups          map[uint64][]*readWaiter
	confs           map[confID]*confWaiter
	confQueue       []*confWaiter
	confSeq         uint64
	flushing        bool
	idle            bool   // the loop is ticking once per idleTicks ticks
	unwrittenCommit uint64 // at the last tick; see storeCommit
	sinceCut        int    // bytes applied since the last trim
	trimmed         uint64 // applied index at the last trim of the log
	leadSince       time.Time
	lostSince       time.Time
	heardAt         time.Time // time of the last message from a leader
	leadership      Leadership

	repair  repair
	staging staging
	holds   holds
	disk    diskWatch

	mu       sync.Mutex
	reading  []*readWaiter // readers that the loop has not yet assigned to a round
	indexed  []*readWaiter // readers waiting for their index to be applied
	logGrew  chan struct{} // closed by the next append; nil if there are no waiters
	status   Status
	counters Counters
	members  []Peer
}

// New returns a Replica, which is started with Run and takes ownership of the store. It returns an
// error if the store's log does not match the machine's state.
func New(s *Store, o Options) (*Replica, error) {
	if o.Machine == nil || o.Source == nil || o.Stamp == nil || o.Clock == nil || o.Rand == nil {
		return nil, fault.New(fault.Internal, "replica: Machine, Source, Stamp, Clock and Rand are required")
	}
	if o.Tick <= 0 {
		o.Tick = 100 * time.Millisecond
	}
	if o.NextTick == nil {
		o.NextTick = o.Clock.After
	}
	orDefault(&o.ElectionTicks, 10)
	orDefault(&o.BatchBytes, 1<<20)
	orDefault(&o.AppendsPending, 2)
	state := o.Machine.State()
	if !o.StateCorrupt {
		if err := s.log.check(state.Applied); err != nil {
			return nil, err
		}
	}
	s.log.setConf(confState(state.Members))
	r := &Replica{
		o: o, store: s, log: s.log, logger: orDiscard(o.Logger), rand: rand.New(o.Rand),
		box: newMailbox(), appends: newQueue[appendWork](), applies: newQueue[applyWork](),
		stop: make(chan struct{}), done: make(chan struct{}),
		pending: map[uint64]pendingBatch{}, groups: map[uint64][]*readWaiter{}, confs: map[confID]*confWaiter{},
		members: state.Members, lostSince: o.Clock.Now(),
		holds: holds{by: map[any]hold{}, catchingUp: map[uint64]*catchingUp{}},
	}
	r.run = max(r.rand.Uint64(), 1)
	if err := s.createDirectoryID(r.rand.Uint64); err != nil {
		return nil, err
	}
	r.applied.Store(state.Applied)
	var err error
	if o.StateCorrupt {
		err = r.startWithoutState()
	} else {
		err = r.startMember(s.log, state.Applied)
	}
	if err != nil {
		return nil, err
	}
	r.peers = newTransport(r)
	r.peers.update(state)
	r.peers.forcedUntil.Store(r.store.forcedUntil(state.Applied))
	r.handleInternal()
	r.publish()
	return r, nil
}

// startMember creates the Member that runs raft, starting from the machine's applied index.
func (r *Replica) startMember(log raft.Storage, applied uint64) error {
	run := r.run
	if r.member != nil {
		r.randMu.Lock()
		run = max(r.rand.Uint64(), 1)
		r.randMu.Unlock()
	}
	member, err := NewMember(MemberConfig{
		ID: r.store.Member(), Storage: log, Applied: applied, ElectionTicks: r.o.ElectionTicks, Intn: r.intn, Run: run,
		Stamp: r.o.Stamp, Logger: raftLogger{r.logger},
	})
	if err != nil {
		return err
	}
	r.member = member
	r.term.Store(member.term)
	if !faultinject.TrustDisk.Planted() && log == raft.Storage(r.log) { // a placeholder log has no entries to compare
		member.SetAcked(r.store.acknowledged())
	}
	r.log.setSnapshot(applied, member.conf)
	return nil
}

func (r *Replica) intn(n int) int {
	r.randMu.Lock()
	defer r.randMu.Unlock()
	return r.rand.IntN(n)
}

// Run runs the member until it stops. It returns nil if ctx is done or Stop was called, ErrRemoved
// if the member was removed from the cluster, and otherwise the fatal error. After a fatal error,
// the process must not use the data directory again.
func (r *Replica) Run(ctx context.Context) error {
	if !r.started.CompareAndSwap(false, true) {
		return errors.New("replica: Run called more than once")
	}
	defer close(r.done)
	var workers sync.WaitGroup
	workers.Go(r.runAppender)
	workers.Go(r.runApplier)
	r.peers.start(ctx)
	halted := context.AfterFunc(ctx, func() { r.halt(nil) })
	defer halted()

	if err := r.loop(); err != nil {
		r.halt(err)
	}
	r.box.close()
	r.peers.close()
	r.appends.close()
	r.applies.close()
	workers.Wait()
	r.failWaiters()
	err := r.fatal
	if err == nil || errors.Is(err, ErrRemoved) {
		return errors.Join(err, r.log.close())
	}
	return errors.Join(err, r.log.abandon())
}

// halt makes Run return err. Only the first call has an effect.
func (r *Replica) halt(err error) {
	r.stopOnce.Do(func() {
		r.fatal = err
		close(r.stop)
	})
}

// Stop stops the member and waits for Run to return. If this member is the leader and another voter
// can take over, Stop first transfers leadership, waiting at most until ctx is done.
func (r *Replica) Stop(ctx context.Context) error {
	if !r.started.Load() {
		return errors.New("replica: Stop called before Run")
	}
	err := r.handOver(ctx)
	r.halt(nil)
	<-r.done
	return err
}

// Wake tells the member that Source has new proposals. It never blocks.
func (r *Replica) Wake() { r.box.wake() }

// loop handles events until the member stops. Raft panics when its invariants are violated. Such a
// panic is fatal, but loop converts it to an error so that the other goroutines shut down cleanly.
func (r *Replica) loop() (err error) {
	defer recoverToError(&err)
	r.begin()
	tick, ticks := r.o.NextTick(r.o.Tick), r.o.Clock.Now()
	for busy := true; ; { // busy is set if there has been an event since the last tick
		ticked := false
		select {
		case <-r.stop:
			return nil
		case <-r.box.notify:
			if busy = true; r.idle {
				r.idle, tick, ticks = false, r.o.NextTick(r.o.Tick), r.o.Clock.Now()
			}
		case <-tick:
			ticked, ticks = true, r.checkTickDelay(ticks)
			r.idle, busy = !busy && r.needsNoTicks(), false
			if r.idle {
				tick = r.o.NextTick(idleTicks * r.o.Tick)
			} else {
				tick = r.o.NextTick(r.o.Tick)
			}
		}
		if err := r.turn(ticked); err != nil {
			return err
		}
	}
}

// idleTicks is the number of heartbeat intervals between the ticks of an idle loop.
const idleTicks = 10

// needsNoTicks reports whether no heartbeat, election or retry depends on the next tick. That is
// the case for the sole member of a cluster while it is the leader and has no work in progress.
// Every event restores the usual rate, including an event that a tick finds in the mailbox, because
// its notification remains pending.
func (r *Replica) needsNoTicks() bool {
	return !r.repair.paused && r.leadership.Self && r.member.soleMember() &&
		r.appending == 0 && r.applying == 0 && len(r.confs) == 0 && len(r.confQueue) == 0
}

// checkTickDelay increments LateHeartbeats if this member is the leader and the tick is late enough
// to delay heartbeats. It returns the time of the tick.
func (r *Replica) checkTickDelay(last time.Time) time.Time {
	now := r.o.Clock.Now()
	if late := now.Sub(last) - r.o.Tick; late > r.o.Tick && r.leadership.Self && !r.member.soleVoter() {
		r.count(func(c *Counters) { c.LateHeartbeats++ })
		if late > r.o.Tick*time.Duration(r.o.ElectionTicks)/2 { // the followers may soon elect another leader
			r.logger.Warn("the leader is sending heartbeats late; its disk or CPU is overloaded", "late", late)
		}
	}
	return now
}

// recoverToError converts a panic to an error. It must be deferred.
func recoverToError(err *error) {
	if p := recover(); p != nil {
		if faultinject.Failpoint(p) {
			panic(p)
		}
		*err = fmt.Errorf("replica: %v\n%s", p, debug.Stack())
	}
}

// begin runs before the first loop iteration. A sole voter campaigns immediately.
func (r *Replica) begin() {
	if r.member.soleVoter() {
		r.member.Campaign()
	}
}

// turn runs one loop iteration, which handles all queued events and their effects.
func (r *Replica) turn(ticked bool) error {
	if ticked && !r.repair.paused {
		r.member.Tick()
	}
	r.events = r.box.take(r.events)
	for i := range r.events {
		if err := r.handle(&r.events[i]); err != nil {
			return err
		}
	}
	if r.repair.paused {
		if ticked {
			r.publish()
		}
		return nil
	}
	r.takeReaders()
	if ticked {
		r.everyTick()
	}
	return r.advance()
}

// inlineRounds is the number of times advance may append and apply before the loop checks its clock
// and mailbox again.
const inlineRounds = 32

// advance carries out effects and pulls proposals until there is nothing left to do without a new
// event.
func (r *Replica) advance() error {
	for range inlineRounds {
		more, err := r.runEffects(r.pull())
		if err != nil {
			return err
		}
		if !more && !r.member.hasWork() {
			return nil
		}
	}
	r.box.wake()
	return nil
}

func (r *Replica) handle(e *event) error {
	switch {
	case r.repair.paused && e.message != nil: // dropped; raft retransmits
	case r.repair.paused && e.forward != nil:
		e.link.mustSend(answerFrame(Answer{To: e.forward.To, Ticket: e.forward.Ticket})) // reject the proposal
	case e.message != nil:
		return r.member.Step(e.message)
	case e.appended != nil:
		r.appending--
		r.member.Appended(e.appended)
		r.notifyAppended()
	case e.applied != nil:
		r.applying--
		return r.handleApplied(e.applied)
	case e.forward != nil:
		r.origins = append(r.origins, e.link)
		ok := r.member.Forwarded(e.forward.To, e.forward.Ticket, e.forward.Data)
		r.count(func(c *Counters) {
			if ok {
				c.ForwardedIn++
			}
		})
	case e.answer != nil:
		if r.o.Observer != nil && e.answer.Index != 0 {
			r.o.Observer.Placed(e.answer.Index, r.o.Clock.Now())
		}
		r.member.Answered(e.answer.To, e.answer.Ticket, e.answer.Index, e.answer.Term)
	case e.installed != nil:
		r.appending--
		r.handleInstalled(e.installed)
	case e.do != nil:
		e.do()
	}
	return nil
}

// maxPendingBytes limits the total size of batches whose outcome is not yet known. inlineBytes is
// the size of the largest batch that a sole voter appends and applies on the loop.
const (
	maxPendingBytes = 64 << 20
	inlineBytes     = 16 << 10
)

// pull takes batches from Source while there is capacity, and returns their total size.
func (r *Replica) pull() (bytes int) {
	// Source relies on Status, so a leadership change must be published before Source is called.
	for r.member.leadership() == r.leadership && r.member.Accepts() && r.reachesLeader() && r.appending+r.member.pendingBatches() < r.o.AppendsPending && r.pendingBytes < maxPendingBytes {
		data, ok := r.o.Source.Next(r.o.BatchBytes)
		if !ok {
			return bytes
		}
		r.count(func(c *Counters) { c.Proposals++ })
		r.tickets++
		if !r.member.Propose(r.tickets, data) {
			r.lost(data, ErrDropped)
			return bytes // no longer the leader, or too many uncommitted entries; the next Ready shows which
		}
		r.pending[r.tickets] = pendingBatch{data: data, copied: r.member.Leads()}
		r.pendingBytes += len(data)
		bytes += len(data)
	}
	return bytes
}

// reachesLeader reports whether a proposal can be sent to the leader. Requests remain queued in
// Source while the leader is unreachable or rejects proposals.
func (r *Replica) reachesLeader() bool {
	return r.member.Leads() || !r.member.props.rejected && r.peers.link(r.member.lead) != nil
}

func (r *Replica) lost(data []byte, err error) {
	r.o.Source.Lost(data, err)
}

// pendingBatch is a batch from Source whose outcome is not known yet.
type pendingBatch struct {
	data []byte
	// copied is set if this member appended the batch as the leader. Raft then has its own copy,
	// whereas a link may still be sending a forwarded batch.
	copied bool
}

func (r *Replica) takePending(ticket uint64) (pendingBatch, bool) {
	b, ok := r.pending[ticket]
	delete(r.pending, ticket)
	r.pendingBytes -= len(b.data)
	return b, ok
}

// runEffects executes the member's effects and reports whether more may be available immediately.
// The pulled argument is the size of the batches just taken from Source.
func (r *Replica) runEffects(pulled int) (more bool, err error) {
	out := r.member.Take()
	r.publishBacklog()
	if out.Leadership != nil {
		r.leadershipChanged(*out.Leadership)
		r.box.wake() // requests waiting in Source can now be proposed
	}
	for _, l := range out.Lost {
		if b, ok := r.takePending(l.Ticket); ok {
			reason := ErrLeaderChanged
			if l.Certain {
				reason = ErrDropped
			}
			r.lost(b.data, reason)
		}
	}
	for _, t := range out.Resolved {
		if b, _ := r.takePending(t); b.copied {
			r.o.Source.Recycle(b.data)
		}
	}
	for _, d := range out.Reads {
		r.readsDone(d)
	}
	for i, a := range out.Answers {
		r.origins[i].mustSend(answerFrame(a)) // on failure the link is closed, which makes the proposer abandon the proposal
	}
	clear(r.origins)
	r.origins = r.origins[:0]
	for _, f := range out.Forwards {
		if !r.peers.forward(f) {
			r.box.put(event{answer: &Answer{To: f.To, Ticket: f.Ticket}}) // never sent, so definitely not in any log
		}
	}
	if r.member.role == raft.StateLeader {
		// gofail: var raftBeforeLeaderSend struct{}
	} else {
		// gofail: var raftBeforeFollowerSend struct{}
	}
	for _, m := range out.Messages {
		r.send(m)
	}
	inline := r.member.soleVoter() && r.appending == 0 && r.applying == 0 && pulled <= inlineBytes
	appends, applies := out.Append, out.Apply
	if r.o.Observer != nil && len(applies) > 0 {
		first, last := span(applies)
		r.o.Observer.Committed(first, last, r.o.Clock.Now())
	}
	if inline && (len(appends) > 0 || len(applies) > 0) && !carriesSnapshot(appends) {
		return true, r.runEffectsInline(appends, applies)
	}
	for _, m := range appends {
		w := appendWork{message: m}
		if m.GetSnapshot() != nil {
			w.received, r.staged = r.staged, nil
		}
		r.appending++
		r.appends.put(w)
	}
	for _, m := range applies {
		r.applying++
		r.applies.put(applyWork{message: m})
	}
	r.member.Clear()
	r.discardStaged()
	return false, nil
}

func carriesSnapshot(appends []*pb.Message) bool {
	for _, m := range appends {
		if m.GetSnapshot() != nil {
			return true
		}
	}
	return false
}

// runEffectsInline appends and applies on the loop. This is safe because both workers are idle and
// only the loop gives them work.
func (r *Replica) runEffectsInline(appends, applies []*pb.Message) error {
	work := make([]applyWork, 0, 1)
	for _, m := range applies {
		work = append(work, applyWork{message: m})
	}
	todo := append(make([]*pb.Message, 0, 1), appends...)
	r.member.Clear()
	r.discardStaged()
	if len(todo) > 0 {
		if err := r.appendAll(todo); err != nil {
			return err
		}
		for _, m := range todo {
			if len(m.GetEntries()) > 0 {
				r.count(func(c *Counters) { c.Inline++ })
			}
			r.member.Appended(m)
		}
	}
	if len(work) == 0 {
		return nil
	}
	done, err := r.applyAll(work)
	if err != nil {
		return err
	}
	for i := range done {
		if err := r.handleApplied(&done[i]); err != nil {
			return err
		}
	}
	return nil
}

func (r *Replica) count(f func(*Counters)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.counters)
}
