package core

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// common is what every part of core needs to know. Only the counters change after New.
type common struct {
	clock    Clock
	random   *random
	log      *slog.Logger
	limits   Limits
	member   uint64           // this member
	system   policy.Principal // the caller of what core does by itself
	timeout  time.Duration    // of one request
	election time.Duration    // election timeout
	began    time.Time        // when this core was created
	tracer   Tracer           // nil: nothing is traced
	stats    counters
}

type counters struct {
	refusals, tooMany                       atomic.Int64
	pending, failed, slowReads, failedReads atomic.Int64
}

// base is what the parts of core are built on: it reads the present state, proposes requests to the log, and checks rights before both.
// A part embeds it. base knows none of the parts.
//
//   - acquire gives the present state, read runs a function on it by the rights of a caller, and checkRead comes before both where the
//     answer has to be linearizable.
//   - propose proposes a client's request and waits for its result; proposeInternal and proposeAsLeader are for what core does by itself.
//   - control checks a right that is not about keys; recordControl and commitAudit write to the audit record before something is done.
//   - onLeader has the leader answer a call; confirm and confirmRefusal make sure that this member is not behind.
type base struct {
	*common
	*consensus     // the log, its leader and the other members
	*auditTrail    // what was done, and what was refused
	currentMachine // the present state
	readRounds     // linearizable reads
	proposals      proposals
	trust          trust
	signed         bool // set by newLogins: tokens are JWTs, each valid only for the revision of the user store that it was signed at
}

func newBase(env *common, o *Options) *base {
	log := &consensus{common: env}
	log.leadership.setup()
	b := &base{common: env, consensus: log, auditTrail: &auditTrail{common: env, audit: o.Audit, prefixes: o.AuditPrefixes}}
	b.readRounds.consensus = log
	b.trust.limit = o.StaleTrust
	b.current.Store(newGeneration(o.Machine))
	b.proposals.setup(state.Proposal{Member: o.Member, Boot: o.Boot}, env.limits.QueueBytes)
	return b
}

// attempts is how often a request is tried if the user store changes at the same time.
const attempts = 5

// call proposes r and returns the value of its result.
func call[T any](b *base, ctx context.Context, who policy.Principal, r state.Request) (T, error) {
	var zero T
	value, err := b.propose(ctx, who, r)
	if err != nil {
		return zero, err
	}
	v, ok := value.(T)
	if !ok {
		b.log.Error("the machine returned an answer of the wrong type", "request", state.Name(r))
		return zero, fault.New(fault.Internal, "internal error")
	}
	return v, nil
}

// propose proposes r to the log and waits for the result. If the machine refuses it because the user store has changed, nothing was
// written, and propose tries again.
func (b *base) propose(ctx context.Context, who policy.Principal, r state.Request) (any, error) {
	for attempt := 1; ; attempt++ {
		who = b.refresh(who)
		value, err := b.proposeOnce(ctx, who, r)
		if err == nil {
			b.noteData(who, r)
			return value, nil
		}
		if errors.Is(err, state.ErrAuthOldRevision) && attempt < attempts && b.refresh(who) != who {
			continue
		}
		if errors.Is(err, state.ErrEncryptionChanged) && attempt < attempts {
			continue // this member has applied the new configuration by now
		}
		b.refused(who, state.Name(r), err)
		return nil, err
	}
}

func (b *base) proposeOnce(ctx context.Context, who policy.Principal, r state.Request) (any, error) {
	if err := b.checkRunning(ctx); err != nil {
		return nil, err
	}
	sent, err := b.checkProposal(ctx, who, r)
	if err != nil {
		return nil, err
	}
	timeout := b.timeout
	if _, whole := r.(*state.ConsulRestore); whole {
		timeout = restoreTimeout
	}
	w, err := b.proposals.submit(state.Call{Who: who, Request: sent}, b.clock(), timeout, internalProposal{})
	if err != nil {
		if errors.Is(err, ErrTooManyRequests) {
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
	return b.openResult(sent, res.Value)
}

// checkProposal keeps requests out of the log that the machine would refuse: it authorizes, validates and costs, in that order. It
// returns the request to propose, with encrypted values, because the cost depends on the stored bytes.
func (b *base) checkProposal(ctx context.Context, who policy.Principal, r state.Request) (state.Request, error) {
	if b.Learner() && who.Kind() != policy.System {
		return nil, ErrLearner
	}
	if err := b.checkState(); err != nil {
		return nil, err
	}
	if err := b.confirmRefusal(ctx, func() error { return b.checkRights(who, r) }); err != nil {
		return nil, err
	}
	clockwork := who.Kind() == policy.System
	if t, ok := r.(*state.Txn); ok && !clockwork {
		if err := state.CheckOps(t, b.limits.TxnOps); err != nil {
			return nil, err
		}
	}
	if err := state.Validate(r); err != nil {
		return nil, err
	}
	r, err := b.encryptRequest(r)
	if err != nil || clockwork {
		return r, err
	}
	largest := b.limits.RequestBytes
	if _, whole := r.(*state.ConsulRestore); whole {
		largest = limits.FirstMaxRequest
	}
	if size := int64(state.Size(r)); size > largest || size > limits.FirstMaxRequest && !b.allTakeLarge() {
		return nil, ErrTooLarge
	}
	if cost := state.Cost(r); cost > 0 {
		return r, b.checkQuota(ctx, r, cost)
	}
	return r, nil
}

// allTakeLarge reports whether every member accepts requests above limits.FirstMaxRequest, now and in the future: a member that goes
// back to an earlier version could never get past such an entry.
func (b *base) allTakeLarge() bool {
	g := b.acquire()
	defer g.release()
	if g.machine.FeatureLevel() >= state.LargeRequestLevel {
		return true
	}
	if row, _, err := readUpgrade(g.machine); err == nil && row.Level == 0 && g.machine.LowestLevel() >= state.LargeRequestLevel {
		return true // there is no earlier version to go back to, and the level is raised within moments
	}
	b.log.Warn("a request within --max-request-bytes was refused, because members run an earlier version, or may go back to one, that does not accept this size; see `holdfast upgrade status`",
		"largest", limits.FirstMaxRequest)
	return false
}

// checkRights calls the choke point before the request is proposed.
func (b *base) checkRights(who policy.Principal, r state.Request) error {
	g := b.acquire()
	defer g.release()
	return g.machine.Authorize(who, r)
}

// recordControl is for administrative requests. It checks the rights first, so that only authorized callers can make the audit record
// grow, then writes to the record.
func (b *base) recordControl(who policy.Principal, r state.Request, subject string) error {
	if err := b.checkRights(b.refresh(who), r); err != nil {
		b.refused(who, state.Name(r), err)
		return err
	}
	return b.commitAudit(who, state.Name(r), subject)
}

// checkQuota refuses a request that would make SpaceEtcd larger than the quota, and raises the alarm that makes every member refuse.
func (b *base) checkQuota(ctx context.Context, r state.Request, cost int64) error {
	if state.SpaceOf(r) != mvcc.SpaceEtcd || b.limits.QuotaBytes < 0 {
		return nil
	}
	var size int64
	err := b.confirmRefusal(ctx, func() error {
		g := b.acquire()
		defer g.release()
		if size = g.machine.Space(mvcc.SpaceEtcd).Bytes(); g.machine.HasAlarm(state.AlarmNoSpace) {
			return state.ErrNoSpace
		}
		return nil
	})
	if err != nil {
		return err
	}
	if size+cost <= b.limits.QuotaBytes {
		return nil
	}
	b.log.Warn("the quota is used up", "bytes", size, "quota", b.limits.QuotaBytes)
	alarm := &state.AlarmChange{Alarm: state.Alarm{Member: b.member, Kind: state.AlarmNoSpace}, Raise: true}
	if _, err := b.propose(ctx, b.system, alarm); err != nil {
		b.log.Warn("the alarm for a full space could not be raised", "error", err)
	}
	return state.ErrNoSpace
}

// expireProposals ends requests that have waited for too long.
func (b *base) expireProposals() {
	for _, late := range b.proposals.expire(b.clock()) {
		err := b.timeoutError(late.start, late.lost)
		if late.queued {
			err = unproposed{err}
		}
		b.proposals.answer(late.waiter, 0, state.Result{Err: err})
	}
}

// proposeInternal proposes a request that comes from this member itself. then is always called: by the applier, by the clock, by the
// log's loop or immediately.
func (b *base) proposeInternal(r state.Request, then func(state.Result)) {
	b.proposeAsLeader(r, internalProposal{then: then})
}

// proposeAsLeader is proposeInternal for requests that only the leader of a term may append. Entries of one term come before all
// entries of later terms, and a later leader applies them before it starts its clocks. So no lease or session ends that a later leader
// has renewed.
func (b *base) proposeAsLeader(r state.Request, e internalProposal) {
	_, err := b.proposals.submit(state.Call{Who: b.system, Request: r}, b.clock(), b.timeout, e)
	if err != nil {
		e.then(state.Result{Err: err})
		return
	}
	b.replog.Wake()
}

// isRefused reports whether err means that the request certainly has changed nothing and never will.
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
			b.log.Warn(what+" could not be proposed", "error", r.Err)
		}
	}
}

// control checks, at the present revision of the user store, whether who may do an action that is not about keys.
func (b *base) control(who policy.Principal, action policy.Action, subject string) error {
	if err := b.CheckTrust(who); err != nil && action != policy.StatusRead { // monitoring has to see what is wrong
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

// refresh returns who at the present revision of the user store. It returns who unchanged if its user was deleted or has a new password,
// or if it has a JWT, which is valid only for the revision that it was signed at.
func (b *base) refresh(who policy.Principal) policy.Principal {
	if who.User() == "" || who.IsAdmin() || b.signed && who.ViaToken() {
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

// checkRead waits until this member may answer a read.
func (b *base) checkRead(ctx context.Context, serializable bool) error {
	if err := b.checkRunning(ctx); err != nil {
		return err
	}
	if serializable {
		return nil
	}
	if b.Learner() {
		return ErrLearner
	}
	if b.traces(ctx) {
		defer b.tracer.Confirmed(ctx, b.clock())
	}
	return b.linearize(ctx)
}

// read runs f on the current machine. If the user store changes during that, read ignores the result of f and runs it again.
func (b *base) read(who policy.Principal, f func(m *state.Machine, who policy.Principal) error) error {
	if err := b.CheckTrust(who); err != nil {
		return err
	}
	return b.readStale(who, f)
}

// readStale is read, also while trust is stale.
func (b *base) readStale(who policy.Principal, f func(m *state.Machine, who policy.Principal) error) error {
	for attempt := 1; ; attempt++ {
		g := b.acquire()
		if b.stopped.Load() { // the engine may be closed already, and a Consul agent outlives its member
			g.release()
			return ErrStopped
		}
		before := g.machine.Auth()
		err := f(g.machine, who)
		moved := g.machine.Auth() != before
		g.release()
		if !moved && err == nil {
			return nil
		}
		var again bool
		if who, again, err = b.judgeAgain(who, moved, attempt, err); !again {
			return err
		}
	}
}

// judgeAgain decides whether to repeat a read after the user store has changed, and with which principal.
func (b *base) judgeAgain(who policy.Principal, moved bool, attempt int, err error) (policy.Principal, bool, error) {
	switch {
	case moved && attempt < attempts:
		return b.refresh(who), true, nil
	case moved:
		return who, false, state.ErrAuthOldRevision
	case errors.Is(err, state.ErrAuthOldRevision) && attempt < attempts:
		if fresh := b.refresh(who); fresh != who {
			return fresh, true, nil
		}
	}
	return who, false, err
}

// Administer checks whether who may do an action that is not about keys, and records the action before it is done.
func (b *base) Administer(who policy.Principal, right policy.Action, action, subject string) error {
	if err := b.control(who, right, ""); err != nil {
		return err
	}
	return b.commitAudit(who, action, subject)
}

// Permit checks whether who may do an action that is not about keys.
func (b *base) Permit(who policy.Principal, right policy.Action) error {
	return b.control(who, right, "")
}
