package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func writeBelow(t *testing.T, root, name, text string) {
	t.Helper()
	path := filepath.Join(root, name)
	check(t, os.MkdirAll(filepath.Dir(path), 0o700))
	check(t, os.WriteFile(path, []byte(text), 0o700))
}

// releaseCandidate returns the options and the commit of a repository with version 1.2.3. Its .ci/run
// exits with status 7, so a release that accepts the report ends there.
func releaseCandidate(t *testing.T) (options, string) {
	t.Helper()
	root := t.TempDir()
	writeBelow(t, root, "internal/server/member/env.go", "package member\n\nconst Version = \"1.2.3\"\n")
	writeBelow(t, root, "CHANGELOG.md", "## 1.2.3, 2026-12-24\n")
	writeBelow(t, root, ".gitignore", "/bin\n")
	writeBelow(t, root, ".ci/run", "#!/bin/sh\nexit 7\n")

	git := func(args ...string) string {
		out, err := output(t.Context(), root, "git", append([]string{"-c", "user.name=t", "-c", "user.email=t@localhost"}, args...)...)
		check(t, err)
		return out
	}
	git("init", "-q")
	git("add", ".")
	git("commit", "-q", "-m", "Release")

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	return options{root: root, dist: t.TempDir(), signer: key, out: io.Discard}, git("rev-parse", "HEAD")
}

func TestReleaseNeedsPassedReportOfItsCommit(t *testing.T) {
	o, head := releaseCandidate(t)
	other := strings.Repeat("a", 40)
	for _, c := range []struct{ report, want string }{
		{"", "verify.md is missing"},
		{"Result: passed\n", "lacks its commit or its result"},
		{"Commit: " + head + "\n", "lacks its commit or its result"},
		{"Commit: " + other + "\nResult: passed\n", "is the report of commit " + other},
		{"Commit: " + head + " (modified)\nResult: passed\n", "uncommitted changes"},
		{"Commit: " + head + "\nResult: failed\n", `has the result "failed"`},
		{"Commit: " + head + "\nResult: failed\n\nResult: passed\n", `has the result "failed"`},
		{"# Report\n\nCommit: " + head + "\n\nResult: passed\n", ".ci/run: exit status 7"},
	} {
		if c.report != "" {
			writeBelow(t, o.root, reportFile, c.report)
		}

		err := release(t.Context(), o, "1.2.3", false)

		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("with the report %q, got %v, want %q", c.report, err, c.want)
		}
	}
}

func TestReleaseWithoutTestsSaysThatItHasNoReport(t *testing.T) {
	o, _ := releaseCandidate(t)
	var out strings.Builder
	o.out = &out
	o.arches = []string{"vax"} // The build ends at its first check.

	err := release(t.Context(), o, "1.2.3", true)

	if err == nil || !strings.Contains(err.Error(), `architecture "vax"`) {
		t.Errorf("got %v, want the release to reach the build", err)
	}
	if !strings.Contains(out.String(), "has no report") {
		t.Errorf("got %q, want a warning that the release has no report", out.String())
	}
}

func TestChecksumsCoverTheReport(t *testing.T) {
	o, head := releaseCandidate(t)
	want := "Commit: " + head + "\nResult: passed\n"
	writeBelow(t, o.root, reportFile, want)
	report, err := passedReport(t.Context(), o.root)
	check(t, err)
	o.report = report

	check(t, finish(o, "1.2.3"))

	const name = "holdfast-1.2.3-verify.md"
	sums, err := os.ReadFile(filepath.Join(o.dist, "SHA256SUMS"))
	check(t, err)
	if line := fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(want)), name); string(sums) != line {
		t.Errorf("the checksums are %q, want %q", sums, line)
	}

	// The next build must not pass the report off as its own.
	check(t, removeOld(o.dist))
	if _, err := os.Stat(filepath.Join(o.dist, name)); err == nil {
		t.Error("the report has outlived its packages")
	}
}
