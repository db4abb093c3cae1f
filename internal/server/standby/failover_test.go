package standby

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func wantText(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error()+fault.From(err).Hint, text) {
			t.Fatalf("got error %v (%+v), want %q", err, fault.From(err), text)
		}
	}
}

func TestTakeOverChecksFirst(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	var taken net.Listener
	testkit.Until(t, "the port is free", func() bool { // the standby's own check opens it for a moment
		taken, _ = net.Listen("tcp", b.Config.Listen.Peer[0].Host)
		return taken != nil
	})
	_, err := b.takeOver(false)
	wantText(t, err, "address already in use", "The cluster was not changed")
	if !a.writable() {
		t.Error("the cluster is read-only")
	}
	must(t, taken.Close())
	b.mustTakeOver(false)
	if _, err := b.takeOver(false); err != nil && !errors.Is(err, errMember) || !b.writable() || a.writable() {
		t.Errorf("the second take-over: %v", err)
	}
	if log := strings.ReplaceAll(b.History.String(), "damaged=0", ""); strings.Contains(log, "damaged") || strings.Contains(log, "corrupt") {
		t.Error("the member reports the standby's socket as corrupt")
	}
}

// The checks cannot find everything: here the copy is converted, and then the member fails.
func TestFailedTakeOverGivesClusterBack(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b", func(c *config.Config) { c.SkipEntry = "nonsense" })
	_, err := b.takeOver(false)
	wantText(t, err, errCannotStart.Reason, "The cluster accepts writes again")
	if !a.writable() {
		t.Error("the cluster is read-only")
	}
	b.catchUp(a)
	b.stop()
	must(t, b.follow(false))
	b.catchUp(a) // a restart does not complete it either
}

func TestInterruptedTakeOver(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	a.stop()
	b.await("it notices", func(s admintypes.StandbyStatus) bool { return s.State == admintypes.StateWaiting })
	silent, err := net.Listen("tcp", a.Config.Listen.Client[0].Host)
	must(t, err)
	ctx, interrupt := context.WithCancel(t.Context())
	go func() { // the take-over asks the former cluster, which does not answer
		for {
			c, err := silent.Accept()
			if err != nil {
				return
			}
			defer c.Close()
			if b.History.Contains("starting a failover") {
				interrupt()
			}
		}
	}()
	_, err = api.TakeOver.Call(ctx, Control(b.Config.DataDir), admintypes.TakeOver{Lost: true})
	wantText(t, err, errCanceled.Reason, "The standby has not taken over")
	must(t, silent.Close())
	a.serve()
	b.catchUp(a)
}

// A standby that was killed after it made the cluster read-only undoes that when it is back.
func TestUnfinishedTakeOverIsUndone(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	b.stop()
	f, err := New(Options{Config: new(*b.Config), Env: b.Env})
	must(t, err)
	must(t, f.dir.SetReadOnlyRequested(true))
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{On: true, Successor: f.dir.Name()}))
	must(t, f.close())
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{Withdraw: "https://127.0.0.1:1 (cluster 01)"}))
	if a.writable() {
		t.Fatal("another standby has withdrawn this standby's take-over")
	}
	must(t, b.follow(false))
	testkit.Until(t, "host a is writable", a.writable)
}

func TestLateRollbackDoesNotUndoNextAttempt(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	name := "https://" + inprocess.Address(t) + " (cluster 01)"
	attempt := admintypes.ReadOnlyChange{On: true, Successor: name}
	late := admintypes.ReadOnlyChange{Withdraw: name, Through: mustCall(a, api.SetReadOnly, attempt).Index}
	must(t, a.setReadOnly(attempt))
	for _, when := range []string{"before", "after"} {
		if answer := mustCall(a, api.SetReadOnly, late); !answer.Stale || a.writable() {
			t.Fatalf("%s a restart, the rollback of the first attempt has undone the second: %+v", when, answer)
		}
		a.stop()
		a.serve()
	}
	must(t, a.admin().Client(a.Env).WithdrawFailover(t.Context(), admintypes.ReadOnlyChange{Withdraw: name}))
	if !a.writable() {
		t.Error("the cluster is read-only after the rollback of the second attempt")
	}
}

// announceRollback stores the row that a rollback with an unknown outcome leaves behind.
func (h *host) announceRollback() {
	key := fmt.Appendf(nil, "reopen/%016x/%016x/%016x", h.Node.ClusterID(), h.Env.Now().UnixMilli(), 1)
	_, err := h.Node.Core.Put(h.t.Context(), member.Self, &state.Put{Space: mvcc.SpaceSystem, Key: key})
	must(h.t, err)
}

func TestBackupsDoNotListCurrentSuccessorAsGivenUp(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	a.announceRollback()
	const name = " (cluster 01)"
	for _, giveUp := range []admintypes.ReadOnlyChange{{Withdraw: name, Abandon: true, Failover: "first"}, {}} {
		must(t, a.setReadOnly(giveUp))
		wantError(t, a.setReadOnly(admintypes.ReadOnlyChange{On: true, Successor: name, Failover: "second"}), failover.ErrReopening)
		if ids, err := a.Node.Succession.GivenUp(t.Context()); err != nil || len(ids) > 0 {
			t.Errorf("after %+v: got %v and error %v, want no IDs", giveUp, ids, err)
		}
	}
}

func TestFailoverWhileRollbackIsInTransit(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	a.announceRollback()
	_, err := b.takeOver(false)
	wantText(t, err, failover.ErrReopening.Reason, "The cluster accepts writes again")
	b.catchUp(a)

	b.mustTakeOver(true)
	testkit.Until(t, "the delayed rollback takes effect", func() bool { return a.setReadOnly(admintypes.ReadOnlyChange{Force: true}) == nil })
	testkit.Until(t, "host a is read-only again", func() bool { return !a.writable() })
}

func TestOnlyAcceptedFailoverEndsDismissal(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	failoverTo := func(id string) error {
		return a.setReadOnly(admintypes.ReadOnlyChange{On: true, Successor: " (cluster " + id + ")"})
	}
	dismissed := func() bool {
		return slices.ContainsFunc(a.cluster().Advice, func(n admintypes.StatusNeed) bool { return strings.Contains(n.What, "previously took over") })
	}
	must(t, failoverTo("01"))
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{}))
	must(t, failoverTo("02"))
	if wantError(t, failoverTo("01"), failover.ErrSucceeded); !dismissed() {
		t.Error("a refused failover has ended the dismissal")
	}
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{Force: true}))
	if must(t, failoverTo("01")); dismissed() {
		t.Error("the current successor is still dismissed")
	}
}

func TestReadOnlyOff(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	b.mustTakeOver(false)
	wantText(t, a.setReadOnly(admintypes.ReadOnlyChange{}), "is still running", "--force")
	wantText(t, a.setReadOnly(admintypes.ReadOnlyChange{Withdraw: a.cluster().ReadOnly.Successor}), "is still running")

	b.stop()
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{}))
	must(t, b.follow(false)) // the same command line starts the member
	testkit.Until(t, "the successor is read-only after its return", func() bool { return !b.writable() })
	wantText(t, b.setReadOnly(admintypes.ReadOnlyChange{}), "is still running")
	must(t, b.setReadOnly(admintypes.ReadOnlyChange{Force: true}))
	if !a.writable() || !b.writable() {
		t.Error("--force has no effect")
	}
}

// a is lost, b takes over, c takes over from b, and b is switched off. Only c is left to stop a.
func TestChainOfTakeOvers(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	a.stop()
	first := b.mustTakeOver(true)
	c := standbyOf(b, "c")
	c.mustTakeOver(false)
	b.stop()
	if got := c.cluster().TookOverFrom; !slices.Equal(got, []string{first.Former, first.Cluster}) {
		t.Errorf("took over from %v", got)
	}
	a.from = a.admin().At(c.endpoint())
	wantError(t, a.follow(false), errFormerMember) // a's own data does not say so
	wantError(t, b.follow(false), errFormerMember)
	a.serve()
	testkit.Until(t, "host a is read-only", func() bool { return !a.writable() })
}

func TestSecondStandby(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b, c := standbyOf(a, "b"), standbyOf(a, "c")
	if r := c.reseed(); r.SetAside != "" {
		t.Errorf("a healthy copy was set aside: %+v", r)
	}
	b.mustTakeOver(false)
	c.await("it knows", func(s admintypes.StandbyStatus) bool { return hasProblem(s, "another cluster has taken over") })
	_, err := c.takeOver(false)
	wantError(t, err, failover.ErrSucceeded)
	if a.writable() {
		t.Fatal("the refused take-over has made the cluster writable")
	}
	a.stop()
	_, err = c.takeOver(true)
	wantError(t, err, failover.ErrSucceeded)
	c.reseed()
	c.catchUp(b)
	c.stop()
	must(t, c.follow(false)) // its command line still names a
	c.catchUp(b)
}

func TestFailback(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	former := []*host{a, newHost(t, "a2").join(a), newHost(t, "a3").join(a)}
	inprocess.Settle(former...)
	b := standbyOf(a, "b")
	b.mustTakeOver(false)
	for _, h := range former {
		testkit.Until(t, h.Config.Name+" is read-only", func() bool { return !h.writable() })
	}
	for _, h := range former {
		h.stop()
	}
	for _, h := range former {
		h.Config.Raft.StrictReconfig = true // the hosts must join in spite of it
		h.from = h.admin().At(b.endpoint())
		wantError(t, h.follow(false), errFormerMember)
		must(t, h.follow(true))
		h.catchUp(b)
		if aside, _ := filepath.Glob(h.Config.DataDir + ".replaced-*/CURRENT"); len(aside) != 1 {
			t.Errorf("the former data of %s is in %q", h.Config.Name, aside)
		}
	}
	back := a.mustTakeOver(false)
	for _, h := range former {
		h.awaitStandbyEnd()
		h.AwaitReady()
	}
	inprocess.Settle(former...)
	for _, h := range former[:2] {
		h.stop()
		must(t, h.follow(true)) // the flag stays in the unit
		if s := h.cluster(); s.Cluster != back.Cluster {
			t.Errorf("after a restart %s belongs to cluster %s", h.Config.Name, s.Cluster)
		}
	}
	b.stop()
	must(t, b.follow(true))
	b.catchUp(a)
}

func TestFailbackWarnsLateHost(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	const warning = "instead of joining the cluster"
	a := newHost(t, "a").serve()
	late := newHost(t, "late").join(a)
	b := standbyOf(a, "b")
	b.mustTakeOver(false)
	late.stop()
	a.stop()
	a.from, late.from = a.admin().At(b.endpoint()), late.admin().At(b.endpoint())
	must(t, a.follow(true))
	a.catchUp(b)
	a.mustTakeOver(false)
	must(t, late.follow(true))
	late.catchUp(a)
	if a.History.Contains(warning) || !late.History.Contains(warning) {
		t.Errorf("only the late host must log %q", warning)
	}
}

func TestForgetSaysWhatThereIs(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	down := "https://" + inprocess.Address(t)
	members := a.admin().At(a.endpoint(), down).Client(a.Env)
	wantText(t, members.ForgetStandby(t.Context(), "c"), "has no standbys")
	standbyOf(a, "b")
	testkit.Until(t, "host a names its standby", func() bool {
		return strings.Contains(fault.From(members.ForgetStandby(t.Context(), "c")).Hint, `standbys: "b"`)
	})
	err := members.ForgetStandby(t.Context(), "former")
	wantText(t, err, "no action is needed")
	if err.Error() != admintypes.ErrNoFormer.Error() {
		t.Errorf("the answer is reported as a failure of the cluster: %v", err)
	}
}

// The lost cluster never answers again, because its only member is replaced.
func TestFailbackAfterLoss(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	b.stop() // it has stored the cluster's members by now
	must(t, b.follow(false))
	a.stop()
	lost := b.mustTakeOver(true)
	a.from = a.admin().At(b.endpoint())
	must(t, a.follow(true))
	a.catchUp(b)
	a.mustTakeOver(false)
	a.acceptLoss(lost.Former)
}

func TestFollowRefusesMember(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	a.from = a.admin()
	a.stop()
	wantError(t, a.follow(false), errOwnMember)
	wantError(t, a.follow(true), errNoSuccessor)
	if _, err := os.Stat(filepath.Join(a.Config.DataDir, "CURRENT")); err != nil {
		t.Errorf("the member was moved: %v", err)
	}
}

// diverge puts a's data directory back to an earlier copy, and waits until its standby notices.
func diverge(t *testing.T) (a, b *host, index uint64) {
	t.Helper()
	a = newHost(t, "a").serve()
	b = standbyOf(a, "b")
	a.stop()
	earlier := filepath.Join(a.Dir, "earlier")
	must(t, os.CopyFS(earlier, os.DirFS(a.Config.DataDir)))
	a.serve()
	b.catchUp(a)
	b.stop()
	a.stop()
	must(t, errors.Join(os.RemoveAll(a.Config.DataDir), os.Rename(earlier, a.Config.DataDir)))
	a.serve()
	for range 20 { // the cluster's log becomes longer than the copy
		a.write()
	}
	must(t, b.follow(false))
	return a, b, b.await("it diverges", func(s admintypes.StandbyStatus) bool { return s.State == admintypes.StateDiverged }).Index
}

func TestDivergedStandbyKeepsItsCopy(t *testing.T) {
	t.Parallel()
	a, b, index := diverge(t)
	b.stop()
	a.stop()
	must(t, b.follow(false))
	if s := b.await("it answers", func(admintypes.StandbyStatus) bool { return true }); s.State != admintypes.StateDiverged || s.Index != index || !hasProblem(s, "diverged") {
		t.Fatalf("after a restart: %+v", s)
	}
	_, err := api.Reseed.Call(t.Context(), Control(b.Config.DataDir), api.None{})
	wantText(t, err, "has kept its copy")
	a.serve()
	_, err = b.takeOver(false)
	wantError(t, err, errDiverged)
	r := b.reseed()
	b.catchUp(a)

	salvaged := newHost(t, "salvaged")
	salvaged.Env.UserConfigDir = b.Env.UserConfigDir // for the sealing key
	_, err = Salvage(t.Context(), Options{Config: b.Config, Env: b.Env})
	wantError(t, err, errNotSetAside)
	salvaged.Config.DataDir = r.SetAside
	_, err = Salvage(t.Context(), Options{Config: salvaged.Config, Env: salvaged.Env})
	must(t, err)
	if salvaged.serve(); salvaged.writable() || !a.writable() {
		t.Error("the wrong cluster is writable")
	}
	wantText(t, salvaged.setReadOnly(admintypes.ReadOnlyChange{}), "is still running")
	salvaged.stop()
}

func TestDivergedStandbyTakesOver(t *testing.T) {
	t.Parallel()
	a, b, _ := diverge(t)
	taken := b.mustTakeOver(true)
	if !taken.Diverged || a.writable() {
		t.Errorf("%+v; the former cluster is writable: %v", taken, a.writable())
	}
	b.acceptLoss(taken.Former)
}
