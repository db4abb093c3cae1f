package clustertest

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// InNamespaces runs the test again in its own network, process and mount namespaces, and reports
// whether this is that run. Nothing that the test starts, mounts or connects there outlives it.
//
// A test that adds an interface or an address must call InNamespaces. Chromium aborts its requests
// when an address of the host changes, which fails the console's tests.
func InNamespaces(t *testing.T) bool {
	t.Helper()
	if os.Getenv(CgroupVariable) != "" {
		return true
	}
	self, err := os.Executable()
	testkit.Check(t, err)
	if out, err := exec.Command("unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "true").CombinedOutput(); err != nil {
		t.Skipf("no namespaces here: %s", out)
	}
	limit := 10 * time.Minute
	if end, ok := t.Deadline(); ok {
		limit = time.Until(end) - 10*time.Second
	}
	group := fmt.Sprintf("/holdfast-e2e-%d", os.Getpid())
	// The shell remains process 1, because it reaps the orphans for whose exit a program may wait.
	cmd := exec.Command("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation", "private", "sh", "-c",
		`mount -t tmpfs tmpfs /run && ip link set lo up && "$0" "$@"; exit`, self, "-test.v", "-test.run", "^"+t.Name()+"$", "-test.timeout", limit.String())
	cmd.Env = append(os.Environ(), CgroupVariable+"="+group, "HOLDFAST_BIN="+Binary(t), "TMPDIR="+testkit.TempDir(t))
	out, err := cmd.CombinedOutput()
	t.Logf("in namespaces:\n%s", out)
	if err != nil {
		t.Errorf("in namespaces: %v", err)
	}
	var made []string
	testkit.Check(t, filepath.WalkDir("/sys/fs/cgroup", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && strings.Contains(path+"/", group+"/") {
			made = append(made, path)
		}
		return nil // others come and go meanwhile
	}))
	for _, dir := range slices.Backward(made) { // those within come first
		testkit.Check(t, os.Remove(dir))
	}
	return false
}

// CgroupVariable is the environment variable that names the control group of a test in InNamespaces.
const CgroupVariable = "HOLDFAST_E2E_INSIDE"
