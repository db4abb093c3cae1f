package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// reportFile is the report that a complete `make verify` writes, relative to the repository.
const reportFile = "bin/reports/verify.md"

// release makes a release of the present commit: checks, tests, packages, and a local tag. It pushes nothing.
func release(ctx context.Context, o options, version string, skipTests bool) error {
	if o.signer == nil {
		return errors.New("a release is signed: SIGNING_KEY=FILE names the private key in PEM")
	}
	tag := "v" + version
	if err := releasable(ctx, o.root, version, tag); err != nil {
		return err
	}

	if skipTests {
		fmt.Fprintln(o.out, "TESTS SKIPPED, as SKIP_TESTS=1 says: the release has no report of `make verify`")
	} else {
		report, err := passedReport(ctx, o.root)
		if err != nil {
			return err
		}
		o.report = report

		cmd := exec.CommandContext(ctx, filepath.Join(o.root, ".ci/run"))
		cmd.Dir = o.root
		cmd.Stdout, cmd.Stderr = o.out, os.Stderr
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("%s: %w: nothing was released", cmd, err)
		}
	}

	if err := build(ctx, o); err != nil {
		return err
	}
	if _, err := output(ctx, o.root, "git", "tag", "-a", tag, "-m", "Holdfast "+version); err != nil {
		return err
	}
	fmt.Fprintf(o.out, "\n%s is tagged here, and nothing has left this host. To publish it:\n  git push origin %[1]s\n  upload all files of %s\n", tag, o.dist)
	return nil
}

// releasable returns an error if the present commit is not this version, whole and committed.
func releasable(ctx context.Context, root, version, tag string) error {
	changed, err := output(ctx, root, "git", "status", "--porcelain")
	if err != nil {
		return err
	}
	if changed != "" {
		return fmt.Errorf("a release is built from a clean clone; these files are not committed:\n%s", changed)
	}
	declared, err := declaredVersion(root)
	if err != nil {
		return err
	}
	if declared != version {
		return fmt.Errorf("VERSION=%s, but the program says %s: change const Version in internal/server/member/env.go, or VERSION", version, declared)
	}
	changes, err := os.ReadFile(filepath.Join(root, "CHANGELOG.md"))
	if err != nil {
		return err
	}
	heading := regexp.MustCompile(`(?m)^## ` + regexp.QuoteMeta(version) + `(, .*)?$`).FindString(string(changes))
	if heading == "" || strings.Contains(heading, "not released") {
		return fmt.Errorf("CHANGELOG.md: expected a heading `## %s, DATE` for this version, found %q", version, heading)
	}
	if there, err := output(ctx, root, "git", "tag", "--list", tag); err != nil || there != "" {
		return errors.Join(err, fmt.Errorf("the tag %s is there already", tag))
	}
	return nil
}

// passedReport returns the report of `make verify`, if it shows that the current commit has passed.
func passedReport(ctx context.Context, root string) ([]byte, error) {
	const remedy = "run `make verify` on this commit, in this clone"
	head, err := output(ctx, root, "git", "rev-parse", "HEAD")
	if err != nil {
		return nil, err
	}

	report, err := os.ReadFile(filepath.Join(root, reportFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s is missing: %s", reportFile, remedy)
	}
	if err != nil {
		return nil, err
	}

	commit, modified := strings.CutSuffix(reportField(report, "Commit"), " (modified)")
	result := reportField(report, "Result")
	switch {
	case commit == "" || result == "":
		return nil, fmt.Errorf("%s lacks its commit or its result: %s", reportFile, remedy)
	case commit != head:
		return nil, fmt.Errorf("%s is the report of commit %s, not of %s: %s", reportFile, commit, head, remedy)
	case modified:
		return nil, fmt.Errorf("%s is the report of a tree with uncommitted changes: %s", reportFile, remedy)
	case result != "passed":
		return nil, fmt.Errorf("%s has the result %q: fix the failed checks, and run `make verify` again", reportFile, result)
	}
	return report, nil
}

// reportField returns the value in the first line of the form "name: value". A later line of that form
// is the output of a check.
func reportField(report []byte, name string) string {
	for line := range strings.Lines(string(report)) {
		if value, ok := strings.CutPrefix(line, name+": "); ok {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// declaredVersion returns the version in the program's source.
func declaredVersion(root string) (string, error) {
	source, err := os.ReadFile(filepath.Join(root, "internal/server/member/env.go"))
	if err != nil {
		return "", err
	}
	m := regexp.MustCompile(`(?m)^const Version = "(.*)"$`).FindSubmatch(source)
	if m == nil {
		return "", errors.New("internal/server/member/env.go has no line const Version")
	}
	return string(m[1]), nil
}
