package standby

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/node"
)

// TakeOver says how a standby is to take over.
type TakeOver struct {
	// Lost accepts losing the writes that the cluster has and the standby lacks.
	Lost bool `json:"lost,omitempty"`
	// Code is the recovery code of the cluster's backups, which opens the key of the cluster's
	// root. If it is empty, the new cluster does without that key.
	Code string `json:"code,omitempty"`
}

// code returns the recovery code; nil: there is none.
func (t *TakeOver) code() *seal.Secret {
	if t.Code == "" {
		return nil
	}
	return new(seal.NewSecret([]byte(t.Code)))
}

// TakenOver describes a take-over after which the new cluster has accepted a write.
type TakenOver struct {
	Former   string    `json:"former"`  // the cluster that was followed
	Cluster  string    `json:"cluster"` // the new one
	Revision int64     `json:"revision"`
	Complete bool      `json:"complete"`           // no acknowledged write is missing, and the former cluster is read-only
	Covered  time.Time `json:"covered,omitzero"`   // if not Complete: later writes may be lost
	Diverged bool      `json:"diverged,omitempty"` // the former cluster has another history
	RootKey  bool      `json:"rootKey"`
	Checked  bool      `json:"checked"` // false only from standbys of earlier releases, which do not wait for the write
}

// TakeOver has Run take over and waits for the result. If ctx ends before the copy is converted,
// the take-over is undone.
func (f *Follower) TakeOver(ctx context.Context, t TakeOver) (*TakenOver, error) {
	o := f.ask(request{ctx: ctx, takeOver: t})
	return o.taken, o.err
}

var (
	errStopped  = fault.New(fault.Unavailable, "the standby is being stopped")
	errCanceled = fault.New(fault.Unavailable, "the take-over was interrupted")
	errCopying  = fault.New(fault.Conflict, "the standby is copying the whole state of the cluster").
			WithHint("the cluster would be read-only until that is done: wait until `holdfast follow status` says %q. If the standby does not run, start it: holdfast follow", StateFollowing)
	errNotAnswering = fault.New(fault.Unavailable, "the cluster does not answer, so that it cannot be made read-only")
	errNotConnected = fault.New(fault.Unavailable, "the standby is not connected to the cluster")
	errRestMissing  = fault.New(fault.Unavailable, "the rest of what the cluster has acknowledged did not arrive")
	errDiverged     = fault.New(fault.Conflict, "the standby's copy has diverged from the cluster")
	errNotLost      = fault.New(fault.Conflict, "the cluster is running and cannot be made read-only")
	errReopened     = fault.New(fault.Conflict, "an admin made the cluster writable again during the take-over")
	errCannotStart  = fault.New(fault.Unavailable, "the new member cannot start")
)

// How long the steps of a take-over wait while nothing happens.
const (
	connectWait  = 5 * time.Second  // for the connection, before the cluster is touched
	restWait     = 30 * time.Second // for the rest, while the cluster is read-only
	withdrawWait = 5 * time.Second  // for the cluster to become writable again
	startWait    = time.Minute      // for the new member's first write
)

// attempt is one take-over.
type attempt struct {
	TakeOver
	former   *node.Former // not nil: writes may be lost
	asked    bool         // the cluster may have become read-only
	stopped  bool         // it has
	index    uint64       // of the entry that made it read-only
	diverged bool
}

// takeOver runs a request of TakeOver. asker ends when the request is withdrawn, and ctx when the
// standby stops. The standby can continue unless the directory has been closed.
func (f *Follower) takeOver(ctx, asker context.Context, t TakeOver) (*TakenOver, *node.Node, error) {
	f.log.Info("a take-over begins", "lost", t.Lost)
	a := &attempt{TakeOver: t}
	err := f.check(asker, a)
	if err == nil {
		err = f.stopCluster(asker, a)
	}
	if asker.Err() != nil {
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

// withOutcome adds to the hint of err what has happened to the clusters.
func withOutcome(err error, outcome string) error {
	cause := fault.From(err)
	if cause.Hint != "" {
		outcome = cause.Hint + ". " + outcome
	}
	return fault.Advise(err, cause.WithHint("%s", outcome))
}

// check returns an error for everything that can be known before the cluster is touched.
func (f *Follower) check(ctx context.Context, a *attempt) error {
	switch s := f.Status(); {
	case s.Index == 0:
		return node.ErrNothingToTake
	case s.State == StateCopying && a.Code != "": // the state that the code is checked against is being replaced
		return errCopying
	}
	if err := f.dir.CheckCode(a.code()); err != nil {
		return err
	}
	if err := f.dir.CheckStart(ctx); err != nil {
		return fmt.Errorf("%s: %w", errCannotStart.Reason, err)
	}
	if !a.Lost { // a cluster must not be read-only for as long as a standby connects or copies everything
		return f.adviseLost(f.connected(ctx))
	}
	// The cluster cannot refuse a second take-over if it is lost, but a successor may be in reach.
	from, followed := f.dir.From(), f.followed()
	by := from.Successor(f.Status().Successor)
	if by.Cluster == 0 && f.Status().State == StateFollowing {
		return nil
	}
	from.Members = slices.Concat(from.Members, by.Endpoints)
	s, address, _ := from.Locate(ctx, f.o.Env, func(s *node.Status) bool {
		return s.Succeeds(followed) || by.Cluster != 0 && by.Is(s) || by.Cluster == 0 && from.Is(s)
	})
	if s != nil && !from.Is(s) {
		return node.ErrSucceeded.WithHint("cluster %s answers at %s. To follow it: `holdfast follow reseed`", s.Cluster, address)
	}
	return nil
}

// connected waits for a moment until the standby follows.
func (f *Follower) connected(ctx context.Context) error {
	err := f.await(ctx, connectWait, func(s *Status) bool { return s.State != StateWaiting && s.State != StateConnecting })
	switch s := f.Status(); {
	case s.State == StateCopying:
		return errCopying
	case s.State == StateDiverged:
		return errDiverged
	case errors.Is(err, errSilent):
		return fmt.Errorf("%w: %s", errNotConnected, s.Reason)
	}
	return err
}

// adviseLost says what --lost would do about an error.
func (f *Follower) adviseLost(err error) error {
	switch s := f.Status(); {
	case errors.Is(err, errDiverged):
		return errDiverged.WithHint("each has writes that the other may lack. To keep the cluster: `holdfast follow reseed`. " +
			"To keep the standby's copy and make the cluster read-only: --lost")
	case err == nil || !unanswered(err):
		return err // a refusal says what to do
	case s.Successor != "":
		return fault.Advise(err, errNotAnswering.WithHint("another cluster has taken over from it, at %s: clients belong there. If both are lost: --lost", s.Successor))
	default:
		return fault.Advise(err, errNotAnswering.WithHint("if it is lost, take over without it: --lost. What it acknowledged since %s may be lost then", s.Covered.Format(time.RFC3339)))
	}
}

// stopCluster makes the cluster read-only and waits until the standby has everything, or until it
// is clear what will be lost.
func (f *Follower) stopCluster(ctx context.Context, a *attempt) error {
	before, from := f.Status(), f.dir.From()
	if !before.reserved { // a cluster that an admin has made read-only stays so if this fails
		if err := f.dir.SetAsked(!before.readOnly); err != nil {
			return err
		}
	}
	index, err := f.client().SetReadOnly(ctx, admintypes.ReadOnlyChange{Cluster: f.followed(), On: true, Successor: f.dir.Name()})
	a.asked, a.stopped, a.index = err == nil || unanswered(err), err == nil, index
	switch {
	case err == nil && index <= before.Index:
		err = errDiverged // the cluster's log is shorter than the copy
	case err == nil:
		err = f.await(ctx, restWait, func(s *Status) bool { return s.Index >= index || s.State == StateDiverged })
		if f.Status().State == StateDiverged {
			err = errDiverged
		} else if errors.Is(err, errSilent) {
			err = errRestMissing
		}
	case errors.Is(err, node.ErrSucceeded):
		return err
	case a.Lost && from.Refuses(err):
		return fault.Advise(err, errNotLost.WithHint("clients could write to both clusters. Remove the cause, or stop the cluster's members, and try again"))
	case unanswered(err):
		err = fmt.Errorf("%w: %w", errNotAnswering, err)
	}
	if err == nil || !a.Lost || ctx.Err() != nil {
		return f.adviseLost(err)
	}
	f.log.Warn("taking over without all writes of the former cluster", "error", err)
	a.diverged = errors.Is(err, errDiverged) || before.State == StateDiverged
	from.Cluster, from.Covered, from.Since = f.followed(), f.Status().Covered, f.o.Env.Now().UTC().Truncate(time.Second)
	a.former = &from
	return nil
}

// unanswered reports whether nobody has decided: no member is reached, or there is no quorum.
func unanswered(err error) bool {
	var refusal *fault.Error
	return !errors.As(err, &refusal) || refusal.Kind == fault.Unavailable
}

var errSilent = errors.New("nothing arrives")

// await waits until ok accepts the status. It returns errSilent when no entry has arrived for a
// while.
func (f *Follower) await(ctx context.Context, patience time.Duration, ok func(*Status) bool) error {
	silent := time.NewTimer(patience)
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
			silent.Reset(patience)
		}
		select {
		case <-changed:
		case <-silent.C:
			return errSilent
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// undo makes the cluster writable again after a failed take-over, and says how that went.
func (f *Follower) undo(ctx context.Context, a *attempt) string {
	switch {
	case !a.asked || f.Status().Successor != "":
		return "The cluster was not changed"
	case !f.dir.Asked():
		return "The cluster was read-only before and stays so"
	}
	err := f.withdraw(ctx)
	if err == nil {
		return "The cluster accepts writes again"
	}
	f.log.Error("the cluster may still be read-only for a take-over that failed", "error", err)
	if f.closed {
		return "The cluster may still be read-only: run `holdfast read-only off` there"
	}
	return "The cluster may be read-only: the running standby undoes that as soon as the cluster answers, and so does `holdfast read-only off` there"
}

// withdraw makes the cluster writable if it is read-only for this standby.
func (f *Follower) withdraw(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawWait)
	defer cancel()
	_, err := f.client().SetReadOnly(ctx, admintypes.ReadOnlyChange{Cluster: f.followed(), Withdraw: f.dir.Name()})
	return err
}

// commit converts the copy, starts the member and waits for its first write. If that fails, it
// gives the cluster back where that is possible. It closes the directory.
func (f *Follower) commit(ctx context.Context, a *attempt) (*TakenOver, *node.Node, error) {
	restored, err := f.dir.TakeOver(a.former, a.code())
	var member *node.Node
	if err = errors.Join(err, f.close()); err == nil {
		member, err = f.start(ctx)
	}
	if err != nil {
		return nil, nil, f.giveBack(ctx, a, fmt.Errorf("%s: %w", errCannotStart.Reason, err))
	}
	if err := f.confirm(ctx, a); err != nil {
		return nil, nil, f.giveBack(ctx, a, errors.Join(err, stop(member)))
	}
	t := &TakenOver{
		Former: node.HexID(restored.Info.Cluster), Cluster: node.HexID(restored.Cluster), Revision: restored.Revision,
		Complete: a.former == nil, Diverged: a.diverged, RootKey: restored.RootKey, Checked: true,
	}
	if a.former != nil {
		t.Covered = a.former.Covered
	}
	f.log.Warn("the standby has taken over", "former", t.Former, "cluster", t.Cluster, "revision", t.Revision, "complete", t.Complete)
	return t, member, nil
}

// resume finishes a take-over whose conversion a crash has interrupted, unless the former cluster
// has been made writable since. It closes the directory.
func (f *Follower) resume(ctx context.Context) (*TakenOver, *node.Node, error) {
	f.log.Warn("the take-over was interrupted: it goes on")
	former, err := f.dir.Former()
	if err != nil {
		return nil, nil, err
	}
	a := &attempt{former: former, asked: former == nil, stopped: former == nil}
	if err := f.confirm(ctx, a); err != nil {
		return nil, nil, f.giveBack(ctx, a, errors.Join(err, f.close()))
	}
	return f.commit(ctx, a)
}

// start starts the new member and returns when it has accepted a write.
func (f *Follower) start(ctx context.Context) (*node.Node, error) {
	member, err := node.Start(context.WithoutCancel(ctx), f.o.Config, f.o.Env)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, startWait, fmt.Errorf("it accepted no write within %s", startWait))
	defer cancel()
	if err := member.CheckWritable(ctx); err != nil {
		if stopped := stop(member); stopped != nil {
			f.log.Warn("the new member has ended", "error", stopped)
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

// confirm returns an error if the former cluster is no longer read-only for this standby.
// `holdfast read-only off` succeeds until the new member answers.
func (f *Follower) confirm(ctx context.Context, a *attempt) error {
	if !a.stopped {
		return nil
	}
	from := f.dir.From()
	if s, _, _ := from.Locate(ctx, f.o.Env, from.Is); s != nil && !f.dir.IsOwn(successorOf(s)) && s.AppliedIndex >= a.index {
		return errReopened
	}
	return nil
}

// giveBack handles a failure after the conversion has begun. The directory moves aside first, so
// that no restart brings up a second writable cluster.
func (f *Follower) giveBack(ctx context.Context, a *attempt, cause error) error {
	const startAgain = "The standby has taken over, but no cluster accepts writes: remove the cause and start `holdfast follow` again"
	if !a.stopped {
		return withOutcome(cause, startAgain)
	}
	from := f.dir.From()
	aside, err := setAside(f.o, &from)
	if aside == "" {
		return withOutcome(errors.Join(cause, err), startAgain)
	}
	f.replaced = err == nil
	return withOutcome(errors.Join(cause, err), fmt.Sprintf("The standby has not taken over. %s. The standby needs a new copy; the previous copy is in %s", f.undo(ctx, a), aside))
}
