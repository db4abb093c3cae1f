package upgrade

import (
	"encoding/json"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// failOverAcrossReleases checks the decisions that a cluster bases on the status of a cluster of
// another release, in both directions.
func failOverAcrossReleases(t *testing.T, release release) {
	former, today := clustertest.Release(t, release.commit), clustertest.Binary(t)
	for direction, binaries := range map[string][2]string{"to today": {former, today}, "to the release": {today, former}} {
		for name, scenario := range map[string]func(t *testing.T, primary, standby *clustertest.Host){
			"lost cluster is fenced":              lostClusterIsFenced,
			"dismissed successor is fenced":       dismissedSuccessorIsFenced,
			"writable clusters report each other": writableClustersReportEachOther,
		} {
			t.Run(direction+"/"+name, func(t *testing.T) {
				t.Parallel()
				c := clustertest.Start(t, clustertest.Server, 1, func(h *clustertest.Host) { h.Binary = former })
				primary, standby := c.Members[0], c.NewStandby("standby")
				check(t, primary.Stop())
				primary.Binary, standby.Binary = binaries[0], binaries[1] // the feature level stays that of the release
				primary.Start()
				c.Put("color", "blue")
				standby.Start()
				standby.Retry("standby", "status", "--check", "--data-dir", standby.DataDir)
				scenario(t, primary, standby)
				if got := standby.Retry("ctl", "get", "color", "--print-value-only"); got != "blue\n" {
					t.Errorf("the successor has color = %q, want blue", got)
				}
			})
		}
	}
}

func lostClusterIsFenced(t *testing.T, primary, standby *clustertest.Host) {
	primary.Kill()
	standby.Must("standby", "promote", "--lost", "--data-dir", standby.DataDir)
	awaitProblem(t, standby, problem.FormerCluster)
	primary.Start()
	awaitProblem(t, primary, problem.ReadOnly)
	awaitProblem(t, standby, problem.WritesLost)
}

func dismissedSuccessorIsFenced(t *testing.T, primary, standby *clustertest.Host) {
	standby.Must("standby", "promote", "--data-dir", standby.DataDir)
	check(t, standby.Stop())
	primary.Must("read-only", "off")
	standby.Launch()
	awaitProblem(t, standby, problem.ReadOnly)
	primary.Must("ctl", "put", "color", "green")
}

func writableClustersReportEachOther(t *testing.T, primary, standby *clustertest.Host) {
	standby.Must("standby", "promote", "--data-dir", standby.DataDir)
	primary.Must("read-only", "off", "--force")
	awaitProblem(t, primary, problem.CopyRunning)
	awaitProblem(t, standby, problem.CopyRunning)
}

func awaitProblem(t *testing.T, h *clustertest.Host, want problem.Problem) {
	t.Helper()
	testkit.Until(t, h.Name+" reports "+want.Reason, func() bool {
		var s admintypes.Status
		out, err := h.Run("status", "-o", "json")
		return err == nil && json.Unmarshal([]byte(out), &s) == nil &&
			slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool { return n.Reason == want.Reason })
	})
}
