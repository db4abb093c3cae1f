package faults

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestDemoRestartsKilledMemberAndCleansUp: a member of the demo is killed and comes back, while writes go on. Nothing is left at the end.
func TestDemoRestartsKilledMemberAndCleansUp(t *testing.T) {
	t.Parallel()
	host := clustertest.New(t, clustertest.Server, 0).NewHost("demo")
	tmp := host.Path("home")
	host.Env = []string{"TMPDIR=" + tmp}
	p := host.Spawn("demo", "--members", "3")
	p.AwaitLog("Press Ctrl-C to stop the demo")
	m := regexp.MustCompile(`m2 +pid (\d+)`).FindStringSubmatch(p.Log.String())
	if m == nil {
		t.Fatalf("no pid of m2:\n%s", p.Log.String())
	}
	pid, err := strconv.Atoi(m[1])
	testkit.Check(t, err)
	testkit.Check(t, syscall.Kill(pid, syscall.SIGKILL))
	if !fixture.LogsWithin(p, "m2 is back", time.Minute) || !fixture.LogsWithin(p, " 0 got no response", time.Second) {
		t.Errorf("m2 did not come back, or writes failed:\n%s", p.Log.String())
	}
	testkit.Check(t, p.Stop())
	if left, err := filepath.Glob(filepath.Join(tmp, "holdfast-demo-*")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %s", strings.Join(left, " "))
	}
	if _, err := os.Stat(filepath.Join(tmp, ".config", "holdfast")); err == nil {
		t.Error("the user's own contexts were touched")
	}
}
