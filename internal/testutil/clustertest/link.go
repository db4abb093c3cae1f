package clustertest

import (
	"os"
	"os/exec"
	"path/filepath"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Link returns a symbolic link with the given name to a program, which is a path or a name in PATH.
// See Host.Binary for the effect of the name.
func Link(t testkit.TB, program, name string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	testkit.Check(t, err)
	link := filepath.Join(testkit.TempDir(t), name)
	testkit.Check(t, os.Symlink(absolute(t, path), link))
	return link
}
