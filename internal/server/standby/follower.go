package standby

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/node"
)

// Options configures a Follower.
type Options struct {
	Config *config.Config // configuration of the member that the standby becomes
	Env    member.Env
	// From is the cluster to follow. If From is nil, the standby follows the same cluster as
	// before.
	From *failover.RemoteCluster
	// Replace lets Run set a former member's data aside.
	Replace bool
	// KeptConfig replaces Config with the configuration of the standby's last start.
	KeptConfig bool
	// DryRun keeps the standby from storing Config and from continuing a failover or failback.
	DryRun bool
}

// Follower runs one standby.
type Follower struct {
	o             Options
	log           *slog.Logger
	dir           *failover.Standby
	requests      chan request
	needsFullCopy bool // a new full copy is needed; used only by follow

	// These fields are used only by the goroutine that calls Run.
	pause    func() error // stops all other users of dir; idempotent
	closed   bool         // dir is closed
	replaced bool         // a new standby has replaced dir

	mu        sync.Mutex
	status    admintypes.StandbyStatus
	problems  map[string]string // current problems, by background task
	successor []string          // client URLs of a successor that the tracker has found
	changed   chan struct{}     // closed when status has changed

	ended  chan struct{} // closed when Run returns
	result outcome       // result of Run; valid once ended is closed
}

const (
	flushEvery = 10 * time.Second // unflushed entries are requested again after a crash
	retryPause = time.Second
	copyPause  = 30 * time.Second
)

// New opens or creates the data directory of a standby. New returns rebuild.ErrIsMember if the
// directory belongs to a member.
func New(o Options) (*Follower, error) {
	dir, err := failover.OpenStandby(o.Config, o.Env, o.From)
	if err != nil {
		return nil, err
	}
	switch {
	case o.DryRun && dir.Phase() == failover.Converting:
		err = errUnfinished
	case o.KeptConfig:
		err = dir.UseKeptConfig(o.Config)
	case !o.DryRun:
		err = dir.KeepConfig(o.Config)
	}
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	f := &Follower{
		o: o, log: o.Env.Log, dir: dir, requests: make(chan request), pause: func() error { return nil },
		problems: map[string]string{}, changed: make(chan struct{}), ended: make(chan struct{}),
	}
	f.status = admintypes.StandbyStatus{Standby: o.Config.Name, State: admintypes.StateConnecting}
	f.updateProgress(dir.LastEntryTime())
	if reason := dir.Diverged(); reason != "" {
		f.setDiverged(reason)
	}
	return f, nil
}

// followed returns the ID of the followed cluster, or 0 if it is not known yet.
func (f *Follower) followed() uint64 { return f.dir.From().Cluster }

// client returns a client for the cluster's current members.
func (f *Follower) client() *adminclient.Client {
	from := f.dir.From()
	return from.Client(f.o.Env)
}

// updateProgress updates the status with the current position of the copy.
func (f *Follower) updateProgress(covered time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := &f.status
	if cluster := f.dir.Followed().Cluster; cluster != 0 {
		s.Cluster = admintypes.HexID(cluster)
	}
	s.Index = f.dir.Position().Index
	s.Revision = f.dir.Revision()
	var by string
	s.ReadOnly, by = f.dir.ReadOnly()
	if s.Reserved = f.dir.IsOwn(by); s.Reserved {
		by = ""
	}
	if by != s.Successor && by != "" {
		f.log.Warn("another cluster has taken over from the followed cluster", "cluster", by, "hint", "to follow that cluster, run `holdfast standby reseed`")
	}
	s.Successor = by
	if covered.After(s.Covered) {
		s.Covered = covered
	}
	f.notifyLocked()
}

// notifyLocked wakes the goroutines that are waiting for a status change.
func (f *Follower) notifyLocked() {
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *Follower) setState(state, reason, hint string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.status.State, f.status.Reason, f.status.Hint = state, reason, hint
	f.notifyLocked()
}

func (f *Follower) setDiverged(reason string) {
	const hint = "the copy is preserved, because it may be the only record of writes that the cluster has lost. " +
		"Run `holdfast standby reseed` to set the copy aside and copy the cluster again; the output also includes the command that makes those writes readable"
	f.log.Error("the standby has stopped following", "reason", reason, "hint", hint)
	f.setState(admintypes.StateDiverged, reason, hint)
}

// request is a failover or reseed request for Run.
type request struct {
	ctx      context.Context // canceled if the request is withdrawn
	takeOver admintypes.TakeOver
	reseed   bool
	dryRun   bool
	answer   chan<- outcome
}

type outcome struct {
	taken    *admintypes.TakenOver
	reseeded *admintypes.Reseeded
	dryRun   *admintypes.DryRun
	member   *Member
	err      error
}

// ask passes a request to Run and waits for the outcome.
func (f *Follower) ask(r request) outcome {
	answer := make(chan outcome, 1)
	r.answer = answer
	select {
	case f.requests <- r:
	case <-f.ended:
	case <-r.ctx.Done():
		return outcome{err: errCanceled.WithHint("nothing was changed")}
	}
	select {
	case o := <-answer:
		return o
	case <-f.ended:
	}
	select {
	case o := <-answer: // the outcome arrived before Run returned
		return o
	default:
	}
	if f.result.taken == nil && (f.result.err == nil || errors.Is(f.result.err, errSetAside)) {
		return outcome{err: errStopped}
	}
	return f.result // Run has completed another failover or cannot continue
}

// errSetAside is returned by Run when a new standby has replaced the data directory.
var errSetAside = errors.New("the standby's copy was set aside")

// Run follows the cluster until the data directory belongs to a member, and returns that member.
// Run returns nil if ctx is canceled first. Run closes the directory.
func (f *Follower) Run(ctx context.Context) (*Member, error) {
	defer close(f.ended)
	done := make(chan outcome, 1)
	go func() {
		o := f.run(ctx)
		o.err = errors.Join(o.err, f.close())
		if f.replaced {
			o.err = errSetAside
		}
		done <- o
	}()
	select {
	case f.result = <-done:
	case f.result.err = <-f.dir.Broken(): // nothing can be closed, so the process must exit
	}
	return f.result.member, f.result.err
}

func (f *Follower) run(ctx context.Context) (o outcome) {
	if f.dir.Phase() == failover.Converting {
		return f.takeOverOutcome(f.resume(ctx))
	}
	failed := f.startTasks(ctx)
	tick := time.NewTicker(retryPause)
	defer tick.Stop()
	for !f.closed {
		select {
		case <-failed:
			return outcome{err: f.pause()}
		case <-tick.C:
			if err := f.dir.Data.CheckInPlace(); err != nil {
				return outcome{err: err}
			}
			if !f.o.DryRun {
				f.finishAbandon(ctx)
				o.member, o.err = f.handleReadOnly(ctx)
			}
		case r := <-f.requests:
			requestCtx, cancel := context.WithCancel(r.ctx)
			release := context.AfterFunc(ctx, cancel)
			switch o = (outcome{}); {
			case r.reseed:
				o.reseeded, o.err = f.reseed(requestCtx)
			case r.dryRun:
				o.dryRun, o.err = f.dryRun(requestCtx, r.takeOver)
			default:
				o = f.takeOverOutcome(f.takeOver(ctx, requestCtx, r.takeOver))
			}
			release()
			cancel()
			r.answer <- o
		}
	}
	return o
}

// takeOverOutcome builds the outcome of a failover, and logs it if the failover failed.
func (f *Follower) takeOverOutcome(t *admintypes.TakenOver, member *node.Node, err error) outcome {
	if err != nil {
		f.log.Warn("the failover failed", "error", err, "hint", fault.From(err).Hint)
		return outcome{err: err}
	}
	return outcome{taken: t, member: &Member{Node: member}}
}

// handleReadOnly handles a cluster that is read-only although this standby is not failing over.
func (f *Follower) handleReadOnly(ctx context.Context) (*Member, error) {
	switch s := f.Status(); {
	case s.Successor != "":
		return f.joinSibling(ctx)
	case s.State == admintypes.StateFollowing && f.dir.Phase().Allows(failover.Withdraw):
		// The standby was killed during a failover, or its read-only request arrived after it had
		// given up.
		err := f.withdraw(ctx)
		if f.setProblem(problemWithdraw, err); err == nil {
			f.log.Warn("the cluster was left read-only by an unfinished failover and now accepts writes again")
		}
	default:
		f.setProblem(problemWithdraw, nil)
	}
	return nil, nil
}

// startTasks starts the goroutines that use the directory, and sets f.pause. The returned channel
// is closed when ctx is canceled or the standby cannot continue.
func (f *Follower) startTasks(ctx context.Context) <-chan struct{} {
	ctx, cancel := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	var failure error
	tasks.Go(func() {
		defer cancel()
		failure = f.keepFollowing(ctx)
	})
	for _, task := range []func(context.Context){f.keepAccess, f.keepChecking, f.keepMetrics} {
		tasks.Go(func() { task(ctx) })
	}
	f.pause = func() error {
		cancel()
		tasks.Wait()
		err := failure
		failure = nil
		return err
	}
	return ctx.Done()
}

// close closes the directory. Later calls do nothing.
func (f *Follower) close() error {
	if f.closed {
		return nil
	}
	f.closed = true
	return errors.Join(f.pause(), f.dir.Close())
}
