package main

import (
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

var commitHash = regexp.MustCompile(`^[0-9a-f]{8,40}$`)

// checkResults rejects the edits that would hide a problem: a false fix, and the removal or
// renaming of a suite that has an open problem.
func checkResults(root string, all []suite) error {
	results, err := load(root)
	if err != nil {
		return err
	}
	for name, recorded := range results {
		if recorded.open() > 0 && !slices.ContainsFunc(all, func(s suite) bool { return s.name == name }) {
			return fmt.Errorf("%s has open problems of the unknown suite %s; give these runs the suite's current name", resultFile, name)
		}
	}
	return checkFixes(root, results)
}

// checkFixes rejects the fixes that cannot explain their problem.
func checkFixes(root string, results map[string]runs) error {
	var errs []error
	for _, all := range results {
		for _, r := range all {
			for problem, commits := range r.Fixes {
				for _, commit := range commits {
					if err := checkFix(root, r, problem, commit); err != nil {
						errs = append(errs, fmt.Errorf("%s: the fix %q of %s on %s %w", resultFile, commit, r.Suite, r.Commit, err))
					}
				}
			}
		}
	}
	return errors.Join(errs...)
}

func checkFix(root string, r result, problem, commit string) error {
	contains := func(history, commit string) bool {
		return exec.Command("git", "-C", root, "merge-base", "--is-ancestor", commit, history).Run() == nil
	}
	tested := strings.TrimSuffix(r.Commit, "-dirty")
	switch {
	case !slices.Contains(r.problems(), problem):
		return fmt.Errorf("is for %q, but the problems of that run are %q", problem, r.problems())
	case !commitHash.MatchString(commit):
		return errors.New("is not a commit hash of at least 8 digits")
	case !contains("HEAD", tested): // a shallow clone or a source archive lacks the history
		return nil
	case !contains("HEAD", commit):
		return errors.New("is not a commit of this branch")
	case contains(tested, commit):
		return errors.New("was already part of that run")
	}
	return nil
}
