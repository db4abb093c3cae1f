package standby

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/node"
)

// recoveryCode returns the recovery code, or nil if there is none.
func recoveryCode(t admintypes.TakeOver) *seal.Secret {
	if t.Code == "" {
		return nil
	}
	return new(seal.NewSecret([]byte(t.Code)))
}

// TakeOver asks Run to fail over and waits for the result. If ctx is canceled before the copy is
// converted, the failover is undone.
func (f *Follower) TakeOver(ctx context.Context, t admintypes.TakeOver) (*admintypes.TakenOver, error) {
	o := f.ask(request{ctx: ctx, takeOver: t})
	return o.taken, o.err
}

var (
	errStopped  = fault.New(fault.Unavailable, "the standby is stopping")
	errCanceled = fault.New(fault.Unavailable, "the failover was interrupted")
	errCopying  = fault.New(fault.Conflict, "the standby is still copying the cluster's full state").
			WithHint("a failover would leave the cluster read-only until the copy is done: wait until `holdfast standby status` shows %q. If the standby is not running, start it with: holdfast standby run", admintypes.StateFollowing)
	errNotAnswering  = fault.New(fault.Unavailable, "the cluster is unreachable, so it cannot be made read-only")
	errNotConnected  = fault.New(fault.Unavailable, "the standby is not connected to the cluster")
	errWritesMissing = fault.New(fault.Unavailable, "the standby did not receive all writes that the cluster has acknowledged")
	errDiverged      = fault.New(fault.Conflict, "the standby's copy has diverged from the cluster")
	errNotLost       = fault.New(fault.Conflict, "the cluster is running and cannot be made read-only")
	errReopened      = fault.New(fault.Conflict, "an admin made the cluster writable again during the failover")
	errCannotStart   = fault.New(fault.Unavailable, "the new member cannot start")
)

// Timeouts for the steps of a failover that make no progress.
const (
	connectWait = 5 * time.Second  // for the connection, before the cluster is modified
	catchUpWait = 30 * time.Second // for the remaining writes, while the cluster is read-only
	startWait   = time.Minute      // for the new member's first write
)

// attempt is the state of one failover attempt.
type attempt struct {
	admintypes.TakeOver
	former            *failover.RemoteCluster // set if writes may be lost
	readOnlyRequested bool                    // the cluster may have become read-only
	readOnlyConfirmed bool                    // the cluster is known to be read-only
	index             uint64                  // index of the entry that made it read-only
	diverged          bool
}

// takeOver executes a request from TakeOver. The requestCtx is canceled when the request is
// withdrawn, and ctx when the standby stops. The standby can continue afterwards unless the
// directory has been closed.
func (f *Follower) takeOver(ctx, requestCtx context.Context, t admintypes.TakeOver) (*admintypes.TakenOver, *node.Node, error) {
	f.log.Info("starting a failover", "lost", t.Lost)
	a := &attempt{TakeOver: t}
	err := f.check(requestCtx, a)
	if err == nil {
		err = f.stopCluster(requestCtx, a)
	}
	if requestCtx.Err() != nil {
		err = errCanceled
	}
	if err == nil {
		if err = f.pause(); err == nil {
			return f.commit(ctx, a)
		}
		err = errors.Join(err, f.close())
	}
	return nil, nil, withOutcome(err, "The standby has not taken over. "+f.undo(ctx, a))
}

// withOutcome appends the resulting state of the clusters to the hint of err.
func withOutcome(err error, outcome string) error {
	cause := fault.From(err)
	if cause.Hint != "" {
		outcome = cause.Hint + ". " + outcome
	}
	return fault.Advise(err, cause.WithHint("%s", outcome))
}

// check runs all the checks that are possible before the cluster is modified.
func (f *Follower) check(ctx context.Context, a *attempt) error {
	switch s := f.Status(); {
	case s.Index == 0:
		return failover.ErrNoCopy
	case s.State == admintypes.StateCopying && a.Code != "": // the state needed to check the code is being replaced
		return errCopying
	}
	if err := f.dir.CheckCode(recoveryCode(a.TakeOver)); err != nil {
		return err
	}
	if err := f.dir.CheckStart(ctx); err != nil {
		return fmt.Errorf("%s: %w", errCannotStart.Reason, err)
	}
	if !a.Lost { // do not keep the cluster read-only while the standby connects or copies
		return f.adviseLost(f.connected(ctx))
	}
	// A lost cluster cannot reject a second failover, but its successor may be reachable.
	from, followed := f.dir.From(), f.followed()
	by := from.Successor(f.Status().Successor)
	if by.Cluster == 0 && f.Status().State == admintypes.StateFollowing {
		return nil
	}
	from.Members = slices.Concat(from.Members, by.Endpoints)
	s, address, _ := from.Locate(ctx, f.o.Env, func(s *admintypes.Status) bool {
		return s.Succeeds(followed) || by.Cluster != 0 && by.Is(s) || by.Cluster == 0 && from.Is(s)
	})
	if s != nil && !from.Is(s) {
		return failover.ErrSucceeded.WithHint("cluster %s is running at %s. To follow it, run `holdfast standby reseed`", s.Cluster, address)
	}
	return nil
}

// connected waits briefly for the standby to be following.
func (f *Follower) connected(ctx context.Context) error {
	err := f.await(ctx, connectWait, func(s *admintypes.StandbyStatus) bool {
		return s.State != admintypes.StateWaiting && s.State != admintypes.StateConnecting
	})
	switch s := f.Status(); {
	case s.State == admintypes.StateCopying:
		return errCopying
	case s.State == admintypes.StateDiverged:
		return errDiverged
	case errors.Is(err, errNoProgress):
		return fmt.Errorf("%w: %s", errNotConnected, s.Reason)
	}
	return err
}

// adviseLost adds a hint to err that explains what --lost would do.
func (f *Follower) adviseLost(err error) error {
	switch s := f.Status(); {
	case errors.Is(err, errDiverged):
		return errDiverged.WithHint("the standby and the cluster may each have writes that the other lacks. To keep the cluster's data, run `holdfast standby reseed`. " +
			"To keep the standby's copy and make the cluster read-only, add --lost")
	case err == nil || !failover.Unanswered(err):
		return err // a rejection already has a hint
	case s.Successor != "":
		return fault.Advise(err, errNotAnswering.WithHint("the cluster has failed over to another cluster at %s; point clients at that address. If both clusters are lost, add --lost", s.Successor))
	default:
		return fault.Advise(err, errNotAnswering.WithHint("if the cluster is lost, add --lost to force the failover. Writes acknowledged after %s may be lost", s.Covered.Format(time.RFC3339)))
	}
}

// stopCluster makes the cluster read-only and waits until the standby has all writes, or until it
// is known which writes will be lost.
func (f *Follower) stopCluster(ctx context.Context, a *attempt) error {
	before, from := f.Status(), f.dir.From()
	if !before.Reserved { // on failure, a cluster that an admin made read-only stays read-only
		if err := f.dir.SetReadOnlyRequested(!before.ReadOnly); err != nil {
			return err
		}
	}
	index, err := f.client().SetReadOnly(ctx, admintypes.ReadOnlyChange{Cluster: f.followed(), On: true, Successor: f.dir.Name()})
	reopening := errors.Is(err, failover.ErrReopening)
	if reopening {
		err = failover.ErrReopening // the errors of other members would replace its kind and its hint
	}
	a.readOnlyRequested, a.readOnlyConfirmed, a.index = err == nil || failover.Unanswered(err), err == nil, index
	switch {
	case err == nil && index <= before.Index:
		err = errDiverged // the cluster's log is shorter than the copy
	case err == nil:
		err = f.await(ctx, catchUpWait, func(s *admintypes.StandbyStatus) bool { return s.Index >= index || s.State == admintypes.StateDiverged })
		if f.Status().State == admintypes.StateDiverged {
			err = errDiverged
		} else if errors.Is(err, errNoProgress) {
			err = errWritesMissing
		}
	case errors.Is(err, failover.ErrSucceeded), reopening && !a.Lost:
		return err
	case reopening: // the cluster is reachable, so receive the writes that precede the request
		err = errors.Join(err, f.await(ctx, catchUpWait, func(s *admintypes.StandbyStatus) bool { return s.Reserved || s.State == admintypes.StateDiverged }))
		s := f.Status()
		a.readOnlyConfirmed, a.index = s.Reserved, s.Index
	case a.Lost && failover.Refused(err):
		return fault.Advise(err, errNotLost.WithHint("clients could write to both clusters. Fix the cause or stop the cluster's members, and try again"))
	case failover.Unanswered(err):
		err = fmt.Errorf("%w: %w", errNotAnswering, err)
	}
	if err == nil || !a.Lost || ctx.Err() != nil {
		return f.adviseLost(err)
	}
	f.log.Warn("failing over without all of the previous cluster's writes", "error", err)
	a.diverged = errors.Is(err, errDiverged) || before.State == admintypes.StateDiverged
	from.Cluster, from.Covered, from.Since = f.followed(), f.Status().Covered, f.o.Env.Now().UTC().Truncate(time.Second)
	a.former = &from
	return nil
}

var errNoProgress = errors.New("no data received")

// await waits until ok accepts the status. The method returns errNoProgress if no entry arrives
// within the timeout.
func (f *Follower) await(ctx context.Context, timeout time.Duration, ok func(*admintypes.StandbyStatus) bool) error {
	silent := time.NewTimer(timeout)
	defer silent.Stop()
	for last := uint64(0); ; {
		f.mu.Lock()
		s, changed := f.status, f.changed
		f.mu.Unlock()
		if ok(&s) {
			return nil
		}
		if s.Index != last {
			last = s.Index
			silent.Reset(timeout)
		}
		select {
		case <-changed:
		case <-silent.C:
			return errNoProgress
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// undo makes the cluster writable again after a failed failover, and returns a description of the
// result.
func (f *Follower) undo(ctx context.Context, a *attempt) string {
	switch {
	case !a.readOnlyRequested || f.Status().Successor != "":
		return "The cluster was not changed"
	case !f.dir.ReadOnlyRequested():
		return "The cluster was already read-only and remains read-only. If `holdfast status` shows that it has failed over, it renews no certificates: " +
			"repeat the failover, or run `holdfast read-only off` and then `holdfast read-only on`"
	}
	err := f.withdraw(ctx)
	if err == nil {
		return "The cluster accepts writes again"
	}
	f.log.Error("the cluster may still be read-only after a failed failover", "error", err)
	if f.closed || f.Status().State == admintypes.StateDiverged {
		return "The cluster may still be read-only: run `holdfast read-only off` against it"
	}
	return "The cluster may be read-only. The running standby will re-enable writes once the cluster responds, or you can run `holdfast read-only off` against the cluster"
}

// withdraw makes the cluster writable if it was made read-only for this standby.
func (f *Follower) withdraw(ctx context.Context) error {
	from := f.dir.From()
	return from.Withdraw(ctx, f.o.Env, admintypes.ReadOnlyChange{Withdraw: f.dir.Name()})
}

// commit converts the copy, starts the member and waits for its first write. On failure, the method
// rolls back to the previous cluster if possible. The method closes the directory.
func (f *Follower) commit(ctx context.Context, a *attempt) (*admintypes.TakenOver, *node.Node, error) {
	phase := f.dir.Phase()
	restored, err := f.dir.TakeOver(a.former, recoveryCode(a.TakeOver))
	if err = errors.Join(err, f.close()); err != nil {
		return nil, nil, f.rollBack(ctx, phase, a, fmt.Errorf("%s: %w", errCannotStart.Reason, err))
	}
	var member *node.Node
	if err := failover.Promoted.Apply(failover.Start, failover.Steps{
		failover.ConfirmReadOnly: func() error { return f.confirm(ctx, a) },
		failover.StartMember: func() error {
			if member, err = f.start(ctx); err != nil {
				return fmt.Errorf("%s: %w", errCannotStart.Reason, err)
			}
			return nil
		},
	}); err != nil {
		if member != nil {
			err = errors.Join(withOutcome(err, "the new member ran briefly, and any writes that it accepted are only in its copy"), stop(member))
		}
		return nil, nil, f.rollBack(ctx, failover.Promoted, a, err)
	}
	t := &admintypes.TakenOver{
		Former: admintypes.HexID(restored.Info.Cluster), Cluster: admintypes.HexID(restored.Cluster), Revision: restored.Revision,
		Complete: a.former == nil, GrantsKept: a.former == nil, Diverged: a.diverged, RootKey: restored.RootKey, Checked: true, ClusterCA: strings.Join(restored.Expired.Describe(), "\n"),
		Sealing: member.Data.Sealing(), Advice: append(member.Health.AgentSteps(context.WithoutCancel(ctx)), member.AdminKeys()...),
	}
	if a.former != nil {
		t.Covered = a.former.Covered
	}
	f.log.Warn("the standby has taken over", "former", t.Former, "cluster", t.Cluster, "revision", t.Revision, "complete", t.Complete)
	return t, member, nil
}

// resume finishes a failover whose conversion was interrupted by a crash, unless the previous
// cluster has since been made writable. The method closes the directory.
func (f *Follower) resume(ctx context.Context) (*admintypes.TakenOver, *node.Node, error) {
	f.log.Warn("resuming an interrupted failover")
	former, err := f.dir.PreviousCluster()
	if err != nil {
		return nil, nil, err
	}
	a := &attempt{former: former, readOnlyRequested: former == nil, readOnlyConfirmed: former == nil}
	if err := f.confirm(ctx, a); err != nil {
		return nil, nil, f.rollBack(ctx, failover.Converting, a, errors.Join(err, f.close()))
	}
	return f.commit(ctx, a)
}

// start starts the new member and returns when it has accepted a write.
func (f *Follower) start(ctx context.Context) (*node.Node, error) {
	member, err := node.Start(context.WithoutCancel(ctx), f.o.Config, f.o.Env)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, startWait, fmt.Errorf("the member did not accept a write within %s", startWait))
	defer cancel()
	if err := member.CheckWritable(ctx); err != nil {
		if stopped := stop(member); stopped != nil {
			f.log.Warn("the new member stopped with an error", "error", stopped)
		}
		return nil, err
	}
	return member, nil
}

func stop(member *node.Node) error {
	ctx, cancel := node.StopContext()
	defer cancel()
	return member.Stop(ctx)
}

// confirm returns an error if the previous cluster is no longer read-only for this standby. The
// cluster can become writable again because `holdfast read-only off` succeeds until the new member
// is reachable.
func (f *Follower) confirm(ctx context.Context, a *attempt) error {
	if !a.readOnlyConfirmed {
		return nil
	}
	from := f.dir.From()
	if s, _, _ := from.Locate(ctx, f.o.Env, from.Is); s != nil && !f.dir.IsOwn(successorOf(s)) && s.AppliedIndex >= a.index {
		return errReopened
	}
	return nil
}

// rollBack rolls back a failover that failed after the conversion began.
func (f *Follower) rollBack(ctx context.Context, phase failover.Phase, a *attempt, cause error) error {
	outcome := "The standby has taken over, but no cluster accepts writes: fix the cause and run `holdfast standby run` again"
	if !a.readOnlyConfirmed {
		return withOutcome(cause, outcome)
	}
	var aside string
	err := phase.Apply(failover.RollBack, failover.Steps{
		failover.SetAside: func() (err error) {
			if aside, err = setAside(f.o, new(f.dir.From())); aside == "" {
				return err
			}
			f.replaced, cause = err == nil, errors.Join(cause, err)
			return nil
		},
		failover.MakeWritable: func() error {
			outcome = fmt.Sprintf("The standby has not taken over. %s. The standby needs a new copy; the previous copy is in %s", f.undo(ctx, a), aside)
			return nil
		},
	})
	return withOutcome(errors.Join(cause, err), outcome)
}
