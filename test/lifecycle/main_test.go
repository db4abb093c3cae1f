package lifecycle

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// privateVariable is set in the test process that has a mount namespace of its own.
const privateVariable = "LIFECYCLE_PRIVATE"

func TestMain(m *testing.M) {
	flag.Parse()
	if dir := os.Getenv("LIFECYCLE_ETCD"); dir != "" { // another name of the variable
		os.Setenv(etcdVariable, dir)
	}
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

// number returns a setting from the environment.
func number(t *testing.T, name string, fallback uint64) uint64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || n == 0 {
		t.Fatalf("%s=%q is not a positive number", name, text)
	}
	return n
}

// settingsFor returns the settings for running plans with a binary.
func settingsFor(t *testing.T, binary string, plans []plan) settings {
	t.Helper()
	s := settings{
		today:    binary,
		plant:    os.Getenv(plantVariable),
		private:  os.Getenv(privateVariable) != "",
		patience: time.Duration(number(t, "LIFECYCLE_PATIENCE", 180)) * time.Second,
	}
	if !s.private && plans[0].mode == serverMode {
		t.Log("no mount namespace is available: the backup destination is never full")
	}
	for _, p := range plans {
		if p.start.released {
			s.released = clustertest.Release(t, releasedCommit())
		}
		if p.mode == etcdMode {
			for _, name := range []string{"etcd", "etcdctl", "etcdutl"} {
				s.etcd = filepath.Dir(clustertest.EtcdProgram(t, name)) // they share a directory
			}
		}
	}
	return s
}
