package standby

import (
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func awaitReported(t *testing.T, want bool, hosts ...*host) {
	t.Helper()
	for _, h := range hosts {
		testkit.Until(t, h.Config.Name+" reports exactly the writable relatives", func() bool {
			return want == slices.ContainsFunc(h.cluster().Needs, func(n admintypes.StatusNeed) bool { return n.Reason == problem.CopyRunning.Reason })
		})
	}
}

func TestForcedClusterAndSuccessorReportEachOther(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	b.mustTakeOver(false)
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{Force: true}))
	awaitReported(t, true, a, b)
	if !a.writable() || !b.writable() {
		t.Error("a forced cluster was fenced")
	}
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{On: true}))
	awaitReported(t, false, a, b)
}

func TestForgottenClusterIsReportedWhenItReturns(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	a.stop()
	b.mustTakeOver(true)
	must(t, b.admin().Client(b.Env).ForgetStandby(t.Context(), "former"))
	a.serve()
	awaitReported(t, true, a, b)
}

func TestTwoSuccessorsReportEachOther(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b, c := standbyOf(a, "b"), standbyOf(a, "c")
	a.stop()
	b.mustTakeOver(true)
	b.stop()
	c.mustTakeOver(true)
	must(t, b.follow(false))
	a.serve()
	for _, h := range []*host{b, c} {
		testkit.Until(t, h.Config.Name+" reports the other successor", func() bool {
			return slices.ContainsFunc(h.cluster().Needs, func(n admintypes.StatusNeed) bool {
				return n.Reason == problem.CopyRunning.Reason || strings.Contains(n.What, "two clusters have taken over")
			})
		})
	}
}

// The request comes from a copy of the standby's disk that was taken during an earlier attempt.
func TestCompletedFailoverCannotBeWithdrawn(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	b.mustTakeOver(false)
	testkit.Until(t, "host a has seen its successor", func() bool {
		row, err := caspace.Space{Core: a.Node.Core, System: member.Self}.Get(t.Context(), []byte("succession"), false)
		return err == nil && row != nil && strings.Contains(string(row.Value), `"successor"`)
	})
	b.stop()
	wantText(t, a.setReadOnly(admintypes.ReadOnlyChange{Withdraw: a.cluster().ReadOnly.Successor}), "has completed this failover")
}
