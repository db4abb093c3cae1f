//go:build kubernetes

package apiserver

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// program returns the path of holdfast, or of a program of etcd or Kubernetes.
func program(t *testing.T, name string) string {
	t.Helper()
	switch name {
	case "holdfast":
		return clustertest.Binary(t)
	case "etcd", "etcdctl", "etcdutl":
		return clustertest.EtcdProgram(t, name)
	}
	return clustertest.KubernetesProgram(t, name)
}

// nodePrograms returns a directory with the programs of a node, in which etcd is the given store.
func nodePrograms(t *testing.T, store string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"etcdctl", "etcdutl", "kubeadm", "kube-apiserver"} {
		check(t, os.Symlink(program(t, name), filepath.Join(dir, name)))
	}
	check(t, os.Symlink(program(t, store), filepath.Join(dir, "etcd")))
	return dir
}

// stopStore stops a store that must still be running.
func stopStore(t *testing.T, p *testkit.Process) {
	t.Helper()
	check(t, p.Cmd.Process.Signal(syscall.SIGTERM))
	_ = p.Wait() // etcd exits by raising the signal again
}

// stopAPI stops an API server that must still be running. After SIGTERM, an API server accepts no
// requests but waits up to a minute for its watches, so it is killed after a short grace period.
func stopAPI(t *testing.T, p *testkit.Process) {
	t.Helper()
	check(t, p.Cmd.Process.Signal(syscall.SIGTERM))
	defer time.AfterFunc(2*time.Second, p.Kill).Stop()
	<-p.Done()
}

// run runs a command that must succeed, and returns its standard output.
func run(t *testing.T, binary string, args ...string) string {
	t.Helper()
	out, err := testkit.Output(exec.Command(binary, args...))
	check(t, err)
	return out
}

// documented returns the commands that a page of docs/cluster has below a mark.
func documented(t *testing.T, page, mark string, change ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "cluster", page))
	check(t, err)
	_, rest, _ := strings.Cut(string(text), "<!-- "+mark+" -->\n```\n")
	block, _, ok := strings.Cut(rest, "```")
	if !ok {
		t.Fatalf("%s has no commands below %q", page, mark)
	}
	return strings.NewReplacer(change...).Replace(block)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
