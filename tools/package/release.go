package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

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
		fmt.Fprintln(o.out, "TESTS SKIPPED, as SKIP_TESTS=1 says")
	} else {
		cmd := exec.CommandContext(ctx, "make", "lint", "test", "test-integration", "test-extended")
		cmd.Dir, cmd.Stdout, cmd.Stderr = o.root, o.out, os.Stderr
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
