package packages

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// dist is a directory with the packages for one architecture.
type dist string

// currentPackages returns the packages of the working tree. It builds them unless HOLDFAST_PACKAGES
// names their directory, or for another architecture a variable such as HOLDFAST_PACKAGES_ARM64.
func currentPackages(t *testing.T, arch string) dist {
	t.Helper()
	variable := "HOLDFAST_PACKAGES"
	if arch != runtime.GOARCH {
		variable += "_" + strings.ToUpper(arch)
	}
	if dir := os.Getenv(variable); dir != "" {
		dir, err := filepath.Abs(dir)
		testkit.Check(t, err)
		return dist(dir)
	}
	return buildPackages(t, clustertest.Root(t), arch, testkit.TempDir(t))
}

// releasedPackages returns the packages of a commit, and keeps them in bin/programs.
func releasedPackages(t *testing.T, commit string) dist {
	t.Helper()
	dir := filepath.Join(clustertest.Root(t), "bin", "programs", "packages-"+commit)
	if _, err := os.Stat(filepath.Join(dir, "SHA256SUMS")); err == nil { // a build writes it last
		return dist(dir)
	}

	tree := testkit.TempDir(t)
	fixture.Run(t, "git", "clone", "-q", "--no-checkout", clustertest.Root(t), tree)
	fixture.Run(t, "git", "-C", tree, "checkout", "-q", commit)
	return buildPackages(t, tree, runtime.GOARCH, dir)
}

func buildPackages(t *testing.T, tree, arch, dir string) dist {
	t.Helper()
	fixture.Run(t, "go", "-C", filepath.Join(tree, "tools", "package"), "run", ".", "build", "-arch", arch, "-dist", dir)
	return dist(dir)
}

// file returns the only file that matches a pattern.
func (d dist) file(t *testing.T, pattern string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(string(d), pattern))
	if len(files) != 1 {
		t.Fatalf("%s has %q (%v), want one file %s", d, files, err, pattern)
	}
	return files[0]
}

func (d dist) image(t *testing.T) string { return d.file(t, "*-"+runtime.GOARCH+".oci.tar") }
func (d dist) chart(t *testing.T) string { return d.file(t, "*.tgz") }
