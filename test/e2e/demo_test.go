package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestDemoMembers: a member of the demo is killed and comes back, while writes go on. Nothing is left at the end.
func TestDemoMembers(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes half a minute")
	}
	tmp := t.TempDir()
	p := spawn(t, []string{"HOME=" + tmp, "TMPDIR=" + tmp}, "demo", "--members", "3")
	if !p.log.wait("Press Ctrl-C to stop the demo", time.Minute) {
		t.Fatalf("no cluster:\n%s", p.log.String())
	}
	m := regexp.MustCompile(`m2 +pid (\d+)`).FindStringSubmatch(p.log.String())
	if m == nil {
		t.Fatalf("no pid of m2:\n%s", p.log.String())
	}
	pid, err := strconv.Atoi(m[1])
	check(t, err)
	check(t, syscall.Kill(pid, syscall.SIGKILL))
	if !p.log.wait("m2 is back", time.Minute) || !p.log.wait(" 0 got no response", time.Second) {
		t.Errorf("m2 did not come back, or writes failed:\n%s", p.log.String())
	}
	check(t, p.stop())
	if left, err := filepath.Glob(filepath.Join(tmp, "holdfast-demo-*")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %s", strings.Join(left, " "))
	}
	if _, err := os.Stat(filepath.Join(tmp, ".config", "holdfast")); err == nil {
		t.Error("the user's own contexts were touched")
	}
}
