package lifecycle

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// privateVariable is set in the test process that has a mount namespace of its own.
const privateVariable = "LIFECYCLE_PRIVATE"

func TestMain(m *testing.M) {
	flag.Parse()
	if code, ok := runInNamespace(); ok {
		os.Exit(code)
	}
	m.Run()
}

// runInNamespace runs the tests in a mount namespace, where they can fill a destination.
// It returns false inside that namespace, and on systems that do not allow one.
func runInNamespace() (code int, ok bool) {
	unshare := []string{"--map-root-user", "--mount"}
	probe := exec.Command("unshare", append(unshare, "mount", "-t", "tmpfs", "probe", os.TempDir())...)
	if os.Getenv(privateVariable) != "" || probe.Run() != nil {
		return 0, false
	}
	cmd := exec.Command("unshare", append(unshare, os.Args...)...)
	cmd.Env = append(os.Environ(), privateVariable+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1, true
	}
	return 0, true
}

// settingsFor returns the settings for running a plan with a binary.
func settingsFor(t *testing.T, binary string, p plan) settings {
	t.Helper()
	patience, err := time.ParseDuration(cmp.Or(os.Getenv("LIFECYCLE_PATIENCE"), "3m"))
	testkit.Check(t, err)
	s := settings{today: binary, private: os.Getenv(privateVariable) != "", patience: patience}

	if !s.private && p.mode == serverMode {
		if !testing.Short() {
			t.Fatal("the test needs `unshare --map-root-user --mount` to fill the backup destination")
		}
		t.Log("no mount namespace is available: the backup destination is never full")
	}
	if p.start.released {
		s.released = clustertest.Release(t, releasedCommit())
	}
	if p.mode == etcdMode {
		for _, name := range []string{"etcd", "etcdctl", "etcdutl"} {
			s.etcd = filepath.Dir(clustertest.EtcdProgram(t, name)) // they share a directory
		}
	}
	return s
}
