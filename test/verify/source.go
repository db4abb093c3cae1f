package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// source identifies what a suite has tested.
type source struct {
	Commit string `json:"commit"` // ends in "-dirty" if the working tree differs
	// Digest covers the working tree, except the files that a run writes and CI's script. A commit
	// of the results therefore does not outdate them, and an uncommitted change does.
	Digest string `json:"digest"`
}

func identify(root string) (s source, err error) {
	git := func(args ...string) string {
		out, failure := testkit.Output(exec.Command("git", slices.Concat([]string{"--no-optional-locks", "-C", root}, args)...))
		err = errors.Join(err, failure)
		return out
	}
	paths := []string{"--",
		":!docs/reference/*.svg", ":!test/bench/*.json", ":!docs/development/performance.md", ":!README.md", // `make bench` writes these
		":!.ci/run", // no suite runs it
	}
	for _, name := range append([]string{resultFile}, pages...) {
		paths = append(paths, ":!"+name+"*")
	}
	s.Commit = strings.TrimSpace(git("rev-parse", "--short=8", "HEAD"))
	// A fuzz target that fails writes its input to testdata. The input is source once it is tracked.
	untracked := git(append([]string{"ls-files", "-z", "--others", "--exclude-standard", "--exclude=**/testdata/fuzz/"}, paths...)...)
	if untracked != "" || git(append([]string{"status", "--porcelain", "--untracked-files=no"}, paths...)...) != "" {
		s.Commit += "-dirty"
	}
	names := untracked + git(append([]string{"ls-files", "-z", "--cached"}, paths...)...)
	if err != nil {
		return s, err
	}
	digest := sha256.New()
	for _, name := range sortedSet(strings.Split(names, "\x00")) {
		path := filepath.Join(root, name)
		if info, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || err == nil && info.IsDir() {
			continue
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return s, err
		}
		fmt.Fprintf(digest, "%q %x\n", name, sha256.Sum256(data))
	}
	s.Digest = fmt.Sprintf("%.8x", digest.Sum(nil))
	return s, nil
}
