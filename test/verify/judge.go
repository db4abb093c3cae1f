package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/testutil/record"
)

// result is the outcome of a task.
type result struct {
	task
	took     time.Duration
	finished bool   // its command started, and was not interrupted
	failure  string // empty if it passed
	evidence string // what shows that it ran

	figures []figure
	reruns  []string // commands that each repeat one failed case
}

// figure is what a test has reported with package record.
type figure struct{ scenario, text string }

// `go test` puts the position of a log line before it. That position, like the result of a test,
// is in the middle of a line if earlier output lacks a newline.
const logPrefix = `(?m)(?:^|\.go:\d+:)\s*`

var (
	testLine   = regexp.MustCompile(`--- (PASS|FAIL|SKIP): (\S+)`)
	okLine     = regexp.MustCompile(`^ok  \t(\S+)`)
	noTests    = regexp.MustCompile(`(?m)^testing: warning: no tests to run|\[no tests to run\]`)
	figureLine = regexp.MustCompile(logPrefix + `figure ([a-z-]+): (.+)$`)
	rerunLine  = regexp.MustCompile(logPrefix + `rerun: (.+)$`)
)

// judge fills in a result from the exit status and the output of its command. Status 0 is not enough,
// because `go test` also returns it if tests are skipped or a pattern matches none.
func (r *result) judge(exit error, output string) {
	// A program with a summary judges its own tests, and may quote those that it expects to fail.
	var tests map[string][]string
	var unfinished []string
	if r.summary == "" {
		tests = r.testsByOutcome(output)
		unfinished = unfinishedPackages(output)
	}
	skipped := append(tests["SKIP"], matches(r.incomplete, output)...)

	var missed []string
	for _, m := range figureLine.FindAllStringSubmatch(output, -1) {
		f := figure{scenario: m[1], text: m[2]}
		r.figures = append(r.figures, f)
		if strings.HasPrefix(f.text, record.Missed) {
			missed = append(missed, f.scenario)
		}
	}
	for _, m := range rerunLine.FindAllStringSubmatch(output, -1) {
		if !slices.Contains(r.reruns, m[1]) {
			r.reruns = append(r.reruns, m[1])
		}
	}

	if r.summary != "" {
		r.evidence = strings.Join(matches(r.summary, output), "; ")
	} else if n := len(tests["PASS"]); n > 0 {
		r.evidence = record.Count(n, "test") + " passed"
	}

	switch {
	case exit != nil:
		r.failure = "failed: " + cmp.Or(firstFew(tests["FAIL"]), exit.Error())
	case r.byExitStatus:
	case len(tests["FAIL"]) > 0: // A pipe or a later command can hide the exit status.
		r.failure = "failed: " + firstFew(tests["FAIL"])
	case len(skipped) > 0:
		r.failure = "skipped " + firstFew(skipped)
	case len(missed) > 0:
		r.failure = "missed the guarantee " + firstFew(missed)
	case r.evidence == "" && !r.summaryOptional, noTests.MatchString(output):
		r.failure = "its output does not show that tests ran"
	case len(unfinished) > 0:
		r.failure = "did not finish the tests of " + firstFew(unfinished)
	}
}

// testsByOutcome returns the tests in the output of `go test -v`, without those that may be skipped.
func (c check) testsByOutcome(output string) map[string][]string {
	tests := map[string][]string{}
	for _, m := range testLine.FindAllStringSubmatch(output, -1) {
		outcome, name := m[1], m[2]
		if outcome == "SKIP" && len(matches(c.inapplicable, name)) > 0 {
			continue
		}
		tests[outcome] = append(tests[outcome], name)
	}
	return tests
}

// unfinishedPackages returns the packages that `go test -v` calls ok although their tests have not
// printed PASS. That happens if TestMain omits m.Run, or if something else exits with status 0.
func unfinishedPackages(output string) (packages []string) {
	passed := false
	for line := range strings.Lines(output) {
		if strings.HasSuffix(line, "PASS\n") {
			passed = true
		} else if m := okLine.FindStringSubmatch(line); m != nil {
			if !passed {
				packages = append(packages, m[1])
			}
			passed = false
		}
	}
	return packages
}

// matches returns the matches of a pattern in text, and none if the pattern is empty.
func matches(pattern, text string) []string {
	if pattern == "" {
		return nil
	}
	return regexp.MustCompile("(?m)"+pattern).FindAllString(text, -1)
}

func firstFew(names []string) string {
	const most = 3
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
