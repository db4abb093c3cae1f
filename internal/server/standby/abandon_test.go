package standby

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// abandon does what `holdfast standby abandon` does.
func (h *host) abandon() (*Abandonment, error) {
	a, err := PlanAbandon(h.t.Context(), Options{Config: new(*h.Config), Env: h.Env})
	if err == nil {
		err = a.Commit(h.t.Context())
	}
	if err == nil {
		err = a.Replace(h.t.Context())
	}
	return a, err
}

func TestAbandonPlannedFailover(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	must(t, os.Remove(b.from.KeyFile))
	b.mustTakeOver(false)
	name := a.cluster().ReadOnly.Successor
	_, err := b.abandon()
	wantError(t, err, errMembersRun)
	b.stop()
	a.stop()
	_, err = a.abandon()
	wantError(t, err, errNoFailover)
	_, err = b.abandon()
	wantError(t, err, errNoPredecessor)

	a.serve()
	done, err := b.abandon()
	if must(t, err); !done.Writable || !a.writable() {
		t.Errorf("the cluster is still read-only: %+v", done.Abandoned)
	}
	wantText(t, a.setReadOnly(admintypes.ReadOnlyChange{On: true, Successor: name}), "was abandoned")
	_, err = b.abandon()
	wantError(t, err, errNoFailover)
	must(t, b.follow(false))
	b.catchUp(a)
	b.mustTakeOver(false)
}

func TestAbandonWhileClusterIsDown(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for name, earlier := range map[string]bool{"this release": false, "earlier release": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newHost(t, "a").serve()
			b := standbyOf(a, "b")
			must(t, os.Remove(b.from.KeyFile))
			a.stop()
			taken := b.mustTakeOver(true)
			b.stop()
			for _, file := range []string{"lineage", "standing"} {
				if earlier { // only the audit log records the failover, and the standby's key is gone
					must(t, os.RemoveAll(filepath.Join(b.Config.DataDir, layout.Sealed, file)))
				}
			}
			if earlier { // a writable cluster is the only sign that the flag is new
				a.serve()
			}
			wantText(t, b.follow(true), errPromoted.Reason, "holdfast standby abandon")
			a.stop()
			done, err := b.abandon()
			if must(t, err); done.Reported || done.Writable || done.NeedsCertificate != earlier {
				t.Errorf("the result claims contact with a stopped cluster: %+v", done.Abandoned)
			}

			a.serve()
			old := newHost(t, "old")
			old.Env.UserConfigDir, old.Config.DataDir = b.Env.UserConfigDir, done.SetAside
			if old.serve().writable() {
				t.Error("the abandoned member has accepted a write")
			}
			testkit.Until(t, "host old yields", func() bool { return !old.writable() && len(old.cluster().Needs) == 1 })
			if old.stop(); !a.writable() {
				t.Fatal("the abandoned member has made the cluster read-only")
			}

			// Another member of the abandoned cluster returns before the standby does.
			must(t, a.setReadOnly(admintypes.ReadOnlyChange{On: true, Successor: b.endpoint() + " (cluster " + taken.Cluster + ")"}))
			must(t, b.follow(false))
			testkit.Until(t, "host a is writable", a.writable)
			b.catchUp(a)
		})
	}
}

func TestAbandonClusterWithSeveralMembers(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	a.stop()
	b.mustTakeOver(true)
	others := []*host{newHost(t, "b2").join(b), newHost(t, "b3").join(b)}
	b.awaitStandbyEnd()
	inprocess.Settle(b, others[0], others[1])
	b.stop()
	_, err := b.abandon()
	wantError(t, err, errMembersRun)
	for _, h := range others {
		h.stop()
	}
	_, err = b.abandon()
	wantError(t, err, errNoPredecessor)
	a.serve()
	_, err = b.abandon()
	must(t, err)

	others[0].Launch() // serve would wait for a quorum
	others[1].serve()
	testkit.Until(t, "b3 is refused and read-only", func() bool {
		s := others[1].cluster()
		return s.ReadOnly != nil && slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool { return strings.Contains(n.What, "was abandoned") })
	})
	if !a.writable() {
		t.Error("the remaining members have made the cluster read-only")
	}
}

func TestUnchangedCommandLineKeepsPromotedMember(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	b.stop()
	must(t, b.follow(true))
	taken := b.mustTakeOver(false)
	for _, earlier := range []bool{false, true} {
		if b.stop(); earlier { // an earlier release has no record of the flag
			must(t, os.Remove(filepath.Join(b.Config.DataDir, layout.Sealed, "lineage")))
		}
		if must(t, b.follow(true)); b.cluster().Cluster != taken.Cluster {
			t.Fatal("the restart has replaced the member")
		}
	}
	c := standbyOf(b, "c")
	c.mustTakeOver(false)
	b.stop()
	wantText(t, b.follow(true), errFormerMember.Reason, "once without --replace")
	wantError(t, b.follow(false), errFormerMember)
	must(t, b.follow(true))
	b.catchUp(c)
}

func TestFailbackWithoutCertificateFiles(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	b.mustTakeOver(false)
	for _, file := range []string{b.from.KeyFile, b.from.CertFile, b.from.CAFile} {
		must(t, os.Remove(file))
	}
	a.stop()
	a.from = &failover.RemoteCluster{Endpoints: []string{b.endpoint()}}
	restartAsStandby := func(h, of *host) {
		for range 2 {
			h.stop()
			must(t, h.follow(true))
			h.catchUp(of)
		}
	}
	restartAsStandby(a, b)
	a.mustTakeOver(false)
	restartAsStandby(b, a)
}

func TestDryRunChangesNothing(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	var d admintypes.DryRun
	dryRun := func(o admintypes.TakeOver) (err error) {
		d, err = api.TryTakeOver.Call(t.Context(), Control(b.Config.DataDir), o)
		return err
	}
	wantText(t, dryRun(admintypes.TakeOver{Code: "wrong"}), "recovery code")
	if must(t, dryRun(admintypes.TakeOver{})); !d.Complete || !a.writable() {
		t.Errorf("with a running cluster: %+v", d)
	}
	a.stop()
	if must(t, dryRun(admintypes.TakeOver{Lost: true})); d.Complete || d.Covered.IsZero() {
		t.Errorf("with a stopped cluster: %+v", d)
	}
	b.catchUp(a.serve())
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{On: true, Successor: b.endpoint() + " (cluster 01)"}))
	wantError(t, dryRun(admintypes.TakeOver{}), failover.ErrSucceeded)
}

func TestFailoverOfRevertedStandbyFencesAfterAbandon(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	b.stop()
	snapshot := filepath.Join(t.TempDir(), "data")
	must(t, os.CopyFS(snapshot, os.DirFS(b.Config.DataDir)))
	failOver := func() {
		a.stop()
		must(t, b.follow(false))
		b.mustTakeOver(true)
	}
	failOver()
	b.stop()
	a.serve()
	_, err := b.abandon()
	must(t, err)

	must(t, os.RemoveAll(b.Config.DataDir))
	must(t, os.Rename(snapshot, b.Config.DataDir))
	failOver()
	a.serve()
	testkit.Until(t, "the second failover makes it read-only", func() bool { return !a.writable() })
	if !b.writable() {
		t.Error("the successor is read-only")
	}
}
