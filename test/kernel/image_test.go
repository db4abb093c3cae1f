package kernel

import (
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// shared owns the guest's files, which outlive the test that asks for them first.
var shared = new(testkit.Scope)

func TestMain(m *testing.M) {
	code := m.Run()
	if err := shared.Close(); err != nil {
		shared.Logf("%v", err)
		code = 1
	}
	os.Exit(code)
}

// imageDir returns a directory with the output of the script image.
func imageDir(t *testing.T) string {
	t.Helper()
	if testing.Short() {
		t.Skip("an emulator takes minutes")
	}
	dir, err := buildImages()
	testkit.Check(t, err)
	return dir
}

var buildImages = sync.OnceValues(func() (dir string, err error) {
	err = shared.Try(func() {
		if _, err := exec.LookPath("qemu-system-x86_64"); err != nil {
			shared.Fatalf("%v; install Debian's qemu-system-x86", err)
		}
		packages := os.Getenv("HOLDFAST_PACKAGES")
		debs, err := filepath.Glob(filepath.Join(packages, "holdfast_*_amd64.deb"))
		testkit.Check(shared, err)
		if len(debs) != 1 {
			shared.Fatalf("HOLDFAST_PACKAGES=%q has %d Debian packages for amd64, want 1", packages, len(debs))
		}

		// The go command does not search a directory whose name begins with an underscore.
		cache := filepath.Join(clustertest.Root(shared), "bin", "_kernel")
		dir = testkit.TempDir(shared)
		_, err = testkit.Output(exec.Command("unshare", "--mount", "./image", debs[0], cache, dir))
		testkit.Check(shared, err)
	})
	return dir, err
})
