package standby

import (
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// reportsLoss reports whether the status names the lost writes of a cluster.
func (h *host) reportsLoss(cluster string) bool {
	return slices.ContainsFunc(h.cluster().Needs, func(n admintypes.StatusNeed) bool {
		return n.Reason == problem.WritesLost.Reason && strings.Contains(n.What, cluster) && strings.Contains(n.Remedy, "repeat the revocations")
	})
}

// acceptLoss waits until the status names the lost writes of a cluster, and follows the hint.
func (h *host) acceptLoss(cluster string) {
	h.t.Helper()
	testkit.Until(h.t, "the status reports the lost writes", func() bool { return h.reportsLoss(cluster) })
	must(h.t, h.admin().Client(h.Env).ForgetStandby(h.t.Context(), "former"))
	testkit.Until(h.t, "the status has no problem", func() bool { return len(h.cluster().Needs) == 0 })
}

func TestLossOutlastsReturnOfPreviousCluster(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	a.stop()
	lost := b.mustTakeOver(true)
	a.serve()
	testkit.Until(t, "host b reports the lost writes", func() bool {
		if len(b.cluster().Needs) == 0 {
			t.Fatal("the status has no problem, although no admin has accepted the loss")
		}
		return b.reportsLoss(lost.Former)
	})

	b.stop()
	must(t, b.follow(false))
	if !b.reportsLoss(lost.Former) {
		t.Errorf("after a restart: got %+v, want the lost writes", b.cluster().Needs)
	}
	c := standbyOf(b, "c")
	c.mustTakeOver(false)
	if b.reportsLoss(lost.Former) {
		t.Error("host b reports a loss that only its successor can deal with")
	}
	c.acceptLoss(lost.Former)
}

// An earlier release rewrites the row without the fields that it does not know, and a restore
// discards the row.
func TestLossOutlastsSuccessionRow(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	a.stop()
	lost := b.mustTakeOver(true)
	b.awaitStandbyEnd()
	rows, key := caspace.Space{Core: b.Node.Core, System: member.Self}, []byte("succession")
	testkit.Until(t, "the loss is reported without the row", func() bool {
		_, err := rows.Txn(t.Context(), nil, state.Op{Put: caspace.Put(key, []byte("{}"))})
		must(t, err)
		return b.reportsLoss(lost.Former)
	})
	b.acceptLoss(lost.Former)
}

func TestHintForLossNamesWritableCluster(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	a.stop()
	first := b.mustTakeOver(true)
	a.serve()
	testkit.Until(t, "host b reports the lost writes", func() bool { return b.reportsLoss(first.Former) })
	c := standbyOf(b, "c")
	b.stop()
	c.mustTakeOver(true)
	needs := c.cluster().Needs
	i := slices.IndexFunc(needs, func(n admintypes.StatusNeed) bool { return n.Reason == problem.WritesLost.Reason })
	if i < 0 || !strings.Contains(needs[i].Remedy, "only once") || !strings.Contains(needs[i].Remedy, first.Cluster) {
		t.Errorf("got %+v, want a remedy that waits for cluster %s", needs, first.Cluster)
	}
}

func TestDismissedSuccessorThatReturnsIsLoss(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	taken := b.mustTakeOver(false)
	if b.reportsLoss(taken.Former) {
		t.Error("a planned failover reports lost writes")
	}
	b.stop()
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{}))
	must(t, b.follow(false))
	testkit.Until(t, "host a reports the lost writes", func() bool { return a.reportsLoss(taken.Cluster) })

	b.stop()
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{Withdraw: " (cluster " + taken.Cluster + ")", Abandon: true}))
	testkit.Until(t, "abandoning the failover accepts the loss", func() bool { return !a.reportsLoss(taken.Cluster) })
}
