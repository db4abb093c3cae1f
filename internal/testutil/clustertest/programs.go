package clustertest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Root returns the root directory of the repository.
func Root(t testkit.TB) string {
	t.Helper()
	dir, err := findRoot()
	testkit.Check(t, err)
	return dir
}

var findRoot = sync.OnceValues(func() (string, error) {
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "cmd", "holdfast")); err == nil {
			return dir, nil
		}
	}
	return "", errors.Join(err, errors.New("the working directory is outside the repository"))
})

// Binary returns the binary under test. It builds the working tree unless HOLDFAST_BIN is set.
func Binary(t testkit.TB) string {
	t.Helper()
	if path := os.Getenv("HOLDFAST_BIN"); path != "" {
		return absolute(t, path)
	}
	return Build(t, "holdfast", ".", "./cmd/holdfast")
}

// LabBinary is like Binary, but returns a build with the hooks of package faultinject. It builds the
// working tree unless HOLDFAST_LAB_BIN is set.
func LabBinary(t testkit.TB) string {
	t.Helper()
	if path := os.Getenv("HOLDFAST_LAB_BIN"); path != "" {
		return absolute(t, path)
	}
	return Build(t, "holdfast-lab", ".", "-tags", "laboratory", "./cmd/holdfast")
}

// Release returns the binary of a commit. It builds the commit unless a variable such as
// HOLDFAST_RELEASE_c21bc77 is set. The result accepts the current command names, also for a preview.
func Release(t testkit.TB, commit string) string {
	t.Helper()
	binary := releasedBinary(t, commit)
	if isPreview(commit) {
		return withCurrentNames(t, binary)
	}
	return binary
}

func releasedBinary(t testkit.TB, commit string) string {
	t.Helper()
	variable, root := "HOLDFAST_RELEASE_"+commit[:7], Root(t)
	if path := os.Getenv(variable); path != "" {
		return absolute(t, path)
	}
	return program(t, "holdfast-"+commit[:7], func(path string) error {
		if _, err := os.Stat(path); err == nil {
			return nil
		}
		tree, err := os.MkdirTemp("", "release")
		if err != nil {
			return err
		}
		defer os.RemoveAll(tree)
		if _, err := testkit.Output(exec.Command("bash", "-o", "pipefail", "-c", `git -C "$0" archive "$1" | tar -xC "$2"`, root, commit, tree)); err != nil {
			return fmt.Errorf("%w\nrun `git fetch --unshallow`, or set %s", err, variable)
		}
		if err := goBuild(tree, path+".new", "./cmd/holdfast"); err != nil {
			return err
		}
		return os.Rename(path+".new", path)
	})
}

// EtcdProgram returns the original etcd, etcdctl or etcdutl. It builds the program unless
// HOLDFAST_ETCD_PROGRAMS names a directory that contains it.
func EtcdProgram(t testkit.TB, name string) string {
	t.Helper()
	if dir := os.Getenv("HOLDFAST_ETCD_PROGRAMS"); dir != "" {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return absolute(t, filepath.Join(dir, name))
		}
	}
	module := name
	if name == "etcd" {
		module = "server"
	}
	return Build(t, name, "test/compat/etcd", "go.etcd.io/etcd/"+module+"/v3")
}

// Build runs `go build args` in a directory of the repository, and returns bin/programs/name.
func Build(t testkit.TB, name, dir string, args ...string) string {
	t.Helper()
	dir = filepath.Join(Root(t), dir)
	return program(t, name, func(path string) error { return goBuild(dir, path, args...) })
}

// builds maps the name of a program to the function that builds it once.
var builds = new(sync.Map)

// program calls build once per process. A file lock excludes the tests of other packages.
func program(t testkit.TB, name string, build func(path string) error) string {
	t.Helper()
	path := filepath.Join(Root(t), "bin", "programs", name)
	once, _ := builds.LoadOrStore(name, sync.OnceValue(func() error {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		lock, err := os.Create(path + ".lock")
		if err != nil {
			return err
		}
		defer lock.Close()
		if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
			return err
		}
		return build(path)
	}))
	testkit.Check(t, once.(func() error)())
	return path
}

// goBuild shares the build cache of `make build`, whose other compiler flags it inherits in GOFLAGS.
func goBuild(dir, path string, args ...string) error {
	cmd := exec.Command("go", slices.Concat([]string{"build", "-trimpath", "-buildvcs=false", "-ldflags=-w", "-o", path}, args)...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	_, err := testkit.Output(cmd)
	return err
}

func absolute(t testkit.TB, path string) string {
	t.Helper()
	path, err := filepath.Abs(path)
	testkit.Check(t, err)
	return path
}
