package core

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// common holds the settings and dependencies that all parts of Core share. Only the counters change
// after New.
type common struct {
	clock    Clock
	random   *random
	log      *slog.Logger
	limits   Limits
	member   uint64           // ID of this member
	system   policy.Principal // principal for internally generated requests
	timeout  time.Duration    // request timeout
	election time.Duration    // election timeout
	began    time.Time        // when the Core was created
	tracer   Tracer           // if nil, tracing is disabled
	stats    counters
}

type counters struct {
	refusals, tooMany                       atomic.Int64
	pending, failed, slowReads, failedReads atomic.Int64
}

// base provides the operations that all parts of Core share: it reads the current state, proposes
// requests to the Raft log, and checks permissions before both. Every part embeds base, and base
// does not depend on any part.
//
//   - acquire returns the current state, and read runs a function on it with the caller's
//     permissions. Call checkRead first if the result must be linearizable. scan does the same for
//     a function that may need a turn.
//   - propose proposes a client request and waits for its result. proposeInternal and
//     proposeAsLeader propose internally generated requests.
//   - control checks a permission that does not concern keys. recordControl and commitAudit write
//     to the audit log before an operation is performed.
//   - onLeader runs a call on the leader. confirm, confirmRefusal and renew guard against
//     decisions based on stale state.
type base struct {
	*common
	*consensus                // Raft log, leader and peers
	*auditTrail               // audit log
	currentMachine            // current state machine
	readRounds                // linearizable reads
	confirmations  readRounds // see confirm
	proof          leaderProof
	backlog        backlog
	lag            applyLag
	meters         meters
	quota          storeQuota
	quotaRefusals  quotaRefusals
	proposals      proposals
	Callers        Callers
	trust          trust
	usage          tokenUsage
	delay          refusalDelay
	usesJWT        bool // set by newLogins if tokens are JWTs, which are valid for one auth revision only
}

func newBase(env *common, o *Options) *base {
	log := &consensus{common: env}
	log.leadership.setup()
	b := &base{common: env, consensus: log, auditTrail: newAuditTrail(env, o)}
	b.readRounds.consensus = log
	b.confirmations.consensus, b.confirmations.confirmOnly = log, true
	b.backlog.turn, b.backlog.hazards = make(chan struct{}, 1), newHazards()
	b.quota = storeQuota{onDemand: o.Compaction.OnDemand, clears: o.ClearQuotaAlarm, turn: make(chan struct{}, 1)}
	b.Callers = o.Caller
	b.trust.limit = o.StaleTrust
	b.delay.enabled = o.DelayRefusals
	b.current.Store(newGeneration(o.Machine))
	b.proposals.setup(state.Proposal{Member: o.Member, Boot: o.Boot}, env.limits.QueueBytes)
	return b
}

// maxAttempts is the maximum number of times a request is tried when the auth store changes
// concurrently.
const maxAttempts = 5

// call proposes r and returns the value of its result.
func call[T any](b *base, ctx context.Context, who policy.Principal, r state.Request) (T, error) {
	var zero T
	value, err := b.propose(ctx, who, r)
	if err != nil {
		return zero, err
	}
	v, ok := value.(T)
	if !ok {
		b.log.Error("the state machine returned a result of the wrong type", "request", state.Name(r))
		return zero, fault.New(fault.Internal, "internal error")
	}
	return v, nil
}

// propose proposes r to the Raft log and waits for the result. If the state machine rejects r
// because the auth store has changed, nothing was written, and propose retries.
func (b *base) propose(ctx context.Context, who policy.Principal, r state.Request) (any, error) {
	for attempt := 1; ; attempt++ {
		who = b.refresh(who)
		value, err := b.proposeOnce(ctx, who, r)
		if err == nil {
			return value, nil
		}
		if errors.Is(err, state.ErrAuthOldRevision) && attempt < maxAttempts && b.refresh(who) != who {
			continue
		}
		if errors.Is(err, state.ErrEncryptionChanged) && attempt < maxAttempts {
			continue // this member has applied the new configuration by now
		}
		if who.Kind() != policy.System {
			noteStoreRefusal(b, err)
		}
		b.refusedSlowly(ctx, who, refusedAction(b, who, r, err), err)
		return nil, err
	}
}

func (b *base) proposeOnce(ctx context.Context, who policy.Principal, r state.Request) (any, error) {
	if err := b.checkRunning(ctx); err != nil {
		return nil, err
	}
	turns.From(ctx).Yield()
	var held reservation
	defer func() { held.release() }()
	sent, err := b.checkProposal(ctx, who, r, &held)
	if err != nil {
		return nil, err
	}
	timeout := b.timeout
	if _, isRestore := r.(*state.ConsulRestore); isRestore {
		timeout = restoreTimeout
	}
	w, err := b.proposals.submit(b.flowOf(ctx), state.Call{Who: who, Request: sent}, b.clock(), timeout, internalProposal{})
	if err != nil {
		if errors.Is(err, fault.ErrTooManyRequests) {
			b.stats.tooMany.Add(1)
		}
		return nil, err
	}
	b.replog.Wake()
	b.stats.pending.Add(1)
	select {
	case <-w.done:
	case <-ctx.Done():
		if w.abandon() {
			b.stats.pending.Add(-1)
			b.stats.failed.Add(1)
			return nil, ctx.Err()
		}
		<-w.done
	}
	b.stats.pending.Add(-1)
	if b.traces(ctx) {
		b.tracer.Proposed(ctx, w.index, w.start, w.taken, b.replog.Status())
	}
	res := w.result
	b.proposals.recycle(w)
	if res.Err != nil {
		if fault.From(res.Err).Kind == fault.Unavailable {
			b.stats.failed.Add(1)
		}
		return nil, res.Err
	}
	return b.decryptResult(sent, res.Value)
}

// checkProposal keeps requests that the state machine would reject out of the Raft log.
// Permissions, validity and cost are checked in that order. The values in the returned request are
// already encrypted, because the cost depends on the stored size. The caller releases held, also after an error.
func (b *base) checkProposal(ctx context.Context, who policy.Principal, r state.Request, held *reservation) (state.Request, error) {
	if b.Learner() && who.Kind() != policy.System {
		return nil, fault.ErrLearner
	}
	if err := b.checkState(); err != nil {
		return nil, err
	}
	if err := b.confirmRefusal(ctx, func() error { return b.checkPermissions(who, r) }); err != nil {
		return nil, err
	}
	isSystem := who.Kind() == policy.System
	if t, ok := r.(*state.Txn); ok && !isSystem {
		if err := state.CheckOps(t, b.limits.TxnOps); err != nil {
			return nil, err
		}
	}
	if err := state.Validate(r); err != nil {
		return nil, err
	}
	r, err := b.encryptRequest(r)
	if err != nil || isSystem {
		return r, err
	}
	largest := b.limits.RequestBytes
	if _, isRestore := r.(*state.ConsulRestore); isRestore {
		largest = limits.FirstMaxRequest
	}
	size := int64(state.Size(r))
	if size > largest {
		largest += guardAllowance(ctx)
	}
	if size > largest || size > limits.FirstMaxRequest && !b.allAcceptLargeRequests() {
		return nil, ErrTooLarge
	}
	if *held, err = checkPrefixQuotas(b, ctx, r); err != nil { // first, so that a refused write raises no alarm
		return nil, err
	}
	if cost := storeCost(b, r); cost > 0 {
		return r, b.checkQuota(ctx, r, cost)
	}
	return r, nil
}

// allAcceptLargeRequests reports whether all members accept requests larger than
// limits.FirstMaxRequest and will continue to accept them. A member that is downgraded to an
// earlier version cannot process a Raft log entry above that limit.
func (b *base) allAcceptLargeRequests() bool {
	g := b.acquire()
	defer g.release()
	if g.machine.FeatureLevel() >= state.LargeRequestLevel {
		return true
	}
	lowest, row, _, err := readLevels(g.machine)
	if err == nil && row.Level == 0 && lowest >= state.LargeRequestLevel {
		return true // no downgrade is possible, and the level is about to be raised
	}
	b.log.Warn("rejected a request within --max-request-bytes because some members run, or could be downgraded to, an earlier version that does not accept this size; see `holdfast upgrade status`",
		"largest", limits.FirstMaxRequest)
	return false
}

// checkPermissions runs the state machine's authorization check before the request is proposed.
func (b *base) checkPermissions(who policy.Principal, r state.Request) error {
	g := b.acquire()
	defer g.release()
	return g.machine.Authorize(who, r)
}

// recordControl authorizes an administrative request and writes it to the audit log. It checks
// permissions first, so that only authorized callers can make the audit log grow.
func (b *base) recordControl(who policy.Principal, r state.Request, subject string) error {
	if err := b.checkPermissions(b.refresh(who), r); err != nil {
		b.refused(who, state.Name(r), err)
		return err
	}
	return b.commitAudit(who, state.Name(r), subject)
}

// expireProposals fails the requests that have timed out.
func (b *base) expireProposals() {
	for _, late := range b.proposals.expire(b.clock()) {
		err := b.timeoutError(late.start, late.lost)
		if late.queued {
			err = unproposed{err}
		}
		b.proposals.answer(late.waiter, 0, state.Result{Err: err})
	}
}

// proposeInternal proposes a request generated by this member. The callback is always invoked,
// either from the applier, Tick or the Raft loop, or before proposeInternal returns.
func (b *base) proposeInternal(r state.Request, then func(state.Result)) {
	b.proposeAsLeader(r, internalProposal{then: then})
}

// proposeAsLeader is like proposeInternal, but for requests that only the leader of a given term
// may append. A new leader applies all entries of earlier terms before starting its expiry clocks.
// An earlier leader therefore cannot expire a lease or session that a later leader has renewed.
func (b *base) proposeAsLeader(r state.Request, e internalProposal) {
	_, err := b.proposals.submit(internalFlow{}, state.Call{Who: b.system, Request: r}, b.clock(), b.timeout, e)
	if err != nil {
		e.then(state.Result{Err: err})
		return
	}
	b.replog.Wake()
}

// isRefused reports whether err guarantees that the request had no effect and will never be
// applied.
func isRefused(err error) bool {
	if err == nil {
		return false
	}
	var never unproposed
	return errors.As(err, &never) || fault.From(err).Kind != fault.Unavailable
}

// logFailure returns a function that logs the failure of an internal proposal.
func (b *base) logFailure(what string) func(state.Result) {
	return func(r state.Result) {
		if r.Err != nil && !errors.Is(r.Err, ErrStopped) {
			b.log.Warn("failed to propose "+what, "error", r.Err)
		}
	}
}

// control authorizes an action that does not involve keys against the current auth revision.
func (b *base) control(who policy.Principal, action policy.Action, subject string) error {
	if err := b.CheckTrust(who); err != nil && action != policy.StatusRead { // monitoring must still be able to read the status
		return err
	}
	err := b.readStale(who, func(m *state.Machine, who policy.Principal) error {
		return m.AuthorizeSubject(who, action, subject)
	})
	if err != nil {
		b.refused(who, action.String(), err)
	}
	return err
}

// refresh updates a principal to the current auth revision. The principal is returned unchanged if
// the user was deleted, the user's password has changed, or the principal was authenticated with a
// JWT. A JWT is valid only for the auth revision at which it was signed.
func (b *base) refresh(who policy.Principal) policy.Principal {
	if who.User() == "" || who.IsAdmin() || b.usesJWT && who.ViaToken() {
		return who
	}
	g := b.acquire()
	defer g.release()
	view := g.machine.Auth()
	if view.Revision() <= who.UserRevision() {
		return who
	}
	if g.machine.AuthorizeSubject(who, policy.UserRead, who.User()) != nil {
		return who
	}
	return who.WithUser(who.User(), view.Revision(), who.ViaToken())
}

// checkRead waits until this member may serve a read.
func (b *base) checkRead(ctx context.Context, serializable bool) error {
	if err := b.checkRunning(ctx); err != nil {
		return err
	}
	if serializable {
		return nil
	}
	if b.Learner() {
		return fault.ErrLearner
	}
	if b.traces(ctx) {
		defer b.tracer.Confirmed(ctx, b.clock())
	}
	return b.linearize(ctx)
}

// read runs f on the current state machine. If the auth store changes while f runs, read discards
// the result and runs f again.
func (b *base) read(who policy.Principal, f func(m *state.Machine, who policy.Principal) error) error {
	if err := b.CheckTrust(who); err != nil {
		return err
	}
	return b.readStale(who, f)
}

// readStale is like read, but skips CheckTrust.
func (b *base) readStale(who policy.Principal, f func(m *state.Machine, who policy.Principal) error) error {
	for attempt := 1; ; attempt++ {
		g := b.acquire()
		if b.stopped.Load() { // the engine may be closed, because a Consul agent keeps running after its member stops
			g.release()
			return ErrStopped
		}
		before := g.machine.ReadPermissions()
		err := f(g.machine, who)
		authChanged := g.machine.ReadPermissions() != before
		g.release()
		if !authChanged && err == nil {
			return nil
		}
		var again bool
		if who, again, err = b.shouldRetryRead(who, authChanged, attempt, err); !again {
			return err
		}
	}
}

// shouldRetryRead decides whether to retry a read after the auth store has changed, and returns the
// principal to retry with.
func (b *base) shouldRetryRead(who policy.Principal, authChanged bool, attempt int, err error) (policy.Principal, bool, error) {
	switch {
	case authChanged && attempt < maxAttempts:
		return b.refresh(who), true, nil
	case authChanged:
		return who, false, state.ErrAuthOldRevision
	case errors.Is(err, state.ErrAuthOldRevision) && attempt < maxAttempts:
		if fresh := b.refresh(who); fresh != who {
			return fresh, true, nil
		}
	}
	return who, false, err
}

// Administer authorizes an action that does not involve keys and writes the action to the audit
// log. Call Administer before performing the action.
func (b *base) Administer(who policy.Principal, right policy.Action, action, subject string) error {
	if err := b.control(who, right, ""); err != nil {
		return err
	}
	return b.commitAudit(who, action, subject)
}

// Permit checks whether the principal may perform an action that does not involve keys.
func (b *base) Permit(who policy.Principal, right policy.Action) error {
	return b.control(who, right, "")
}
