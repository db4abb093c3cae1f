package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// recordRuns records one run for each word, as `make verify` would. A word is "pass", "miss", "fail"
// or "skip", with the suffix "-short" or "-fixed". The run's position, from "a" on, is its commit.
func recordRuns(words string) (all runs) {
	for i, word := range strings.Fields(words) {
		r := result{Suite: "lab", Outcome: passed, Shortened: strings.Contains(word, "-short"), Started: time.Unix(int64(i), 0)}
		r.Commit = string(rune('a' + i))
		text, problem := "Figure "+r.Commit+".", "crash"
		switch kind, _, _ := strings.Cut(word, "-"); kind {
		case "miss":
			text = record.Missed + " " + text
		case "fail":
			r.Outcome, problem = failed, suiteFailure
		case "skip":
			r.Outcome = skipped
		}
		r.Figures = map[string][]string{"crash": {text}}
		if strings.Contains(word, "-fixed") {
			r.Fixes = map[string][]string{problem: {"0123abcd"}}
		}
		all = append(all, r).retained()
	}
	return all
}

func TestBadAndFullSizeRunsOutlastLaterRuns(t *testing.T) {
	for _, c := range []struct {
		runs        string
		status      status
		kept, shown string // the commits in the file, and those whose figures the page shows
	}{
		{"", unestablished, "", ""},
		{"pass pass", met, "b", "b"},
		{"pass-short", unestablished, "a", "a"},
		{"pass pass-short pass-short", met, "ac", "a"},
		{"pass-short pass", met, "b", "b"},
		{"pass skip", met, "ab", "a"},
		{"skip", unestablished, "a", ""},
		{"miss pass-short", missed, "ab", "ab"},
		{"miss pass pass", missed, "ac", "ac"},
		{"miss-short pass", missed, "ab", "ab"},
		{"pass miss-short pass-short", missed, "abc", "abc"},
		{"miss miss pass", missed, "abc", "abc"},
		{"miss miss", missed, "ab", "b"},
		{"miss-fixed", missed, "a", "a"},
		{"miss-fixed pass-short", missed, "ab", "ab"},
		{"miss-fixed pass", met, "ab", "b"},
		{"miss miss-fixed pass", missed, "abc", "ac"},
		{"pass miss-short-fixed", missed, "ab", "ab"},
		{"pass miss-short-fixed pass-short", met, "abc", "a"},
		{"fail pass pass", unestablished, "ac", "c"},
		{"pass fail-short pass-short", unestablished, "abc", "ac"},
		{"pass fail-fixed pass-short", unestablished, "abc", "ac"},
		{"fail-fixed pass", met, "ab", "b"},
	} {
		all := recordRuns(c.runs)
		cell := scenarioResult("crash", []string{"lab"}, map[string]runs{"lab": all})
		var kept, shown string
		for _, r := range all {
			if kept += r.Commit; strings.Contains(cell, "Figure "+r.Commit) {
				shown += r.Commit
			}
		}
		if !strings.HasPrefix(cell, c.status.String()) || kept != c.kept || shown != c.shown {
			t.Errorf("after %q, the file keeps %q and the page shows %q; want %q, and %q with the figures of %q", c.runs, kept, cell, c.kept, c.status, c.shown)
		}
	}
}

func TestScenarioKeepsItsFullSizeRunIfALaterRunOmitsIt(t *testing.T) {
	all := recordRuns("pass")
	later := result{Outcome: passed, Started: time.Unix(1, 0), Figures: map[string][]string{"pause": {"Figure."}}}
	all = append(all, later).retained()
	if crash, other := all.status("crash"), all.status("clock-faults"); crash != met || other != unestablished {
		t.Errorf("got %q for the earlier scenario and %q for one that never ran, want %q and %q", crash, other, met, unestablished)
	}
	if got, want := scenarioResult("crash", []string{"lab"}, map[string]runs{"lab": all}), "Full size, on a: Figure a."; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
}

func TestScenarioNeedsAFullSizeRunOfEachSuite(t *testing.T) {
	results := map[string]runs{"lab": recordRuns("pass"), "fuzz": {{Suite: "fuzz", Outcome: passed, Shortened: true}}}
	for _, want := range []status{unestablished, met} {
		if got := scenarioResult("crash", []string{"lab", "fuzz"}, results); !strings.HasPrefix(got, want.String()) {
			t.Errorf("got %q, want the status %q", got, want)
		}
		results["fuzz"][0].Shortened = false
	}
}

func TestCoverageCountsOnlyTheLastSource(t *testing.T) {
	var all []suite
	results := map[string]runs{}
	for i, words := range []string{"pass pass-short", "pass-short", "pass miss-short", "fail pass", "skip", "", "pass", "fail-fixed"} {
		name := fmt.Sprint("s", i)
		all, results[name] = append(all, suite{name: name}), recordRuns(words)
	}
	results["s6"][0].Digest, results["s7"][0].Digest = "earlier", "earlier"
	const want = "Of the 8 suites, on the source of commit b, 2 passed at full size, 1 passed in a shortened form, 1 failed or missed a guarantee, and 4 did not run. " +
		"These suites have a failure or a miss that is not resolved: `s2`, `s3`, `s7`."
	if got := coverage(all, results); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestShortenedRunDoesNotReplaceATable(t *testing.T) {
	for words, want := range map[string]string{"pass pass-short": "one run of `` on commit a", "pass-short": "one shortened run"} {
		if got := tableRows("crash", recordRuns(words)); !strings.Contains(got, want) {
			t.Errorf("after %q, the table is %q, want %q in it", words, got, want)
		}
	}
}

func TestFixMustFollowTheRunOnThisBranch(t *testing.T) {
	o := sampleRepository(t, "")
	var commits []string
	for _, text := range []string{"before", "tested", "after"} {
		testkit.Check(t, os.WriteFile(filepath.Join(o.root, "new.go"), []byte(text), 0o600))
		commit(t, o)
		s, err := identify(o.root)
		testkit.Check(t, err)
		commits = append(commits, s.Commit)
	}
	r := recordRuns("miss")[0]
	r.Commit = commits[1] + "-dirty"
	for _, c := range []struct{ problem, fix, want string }{
		{"crash", commits[0], "already part"},
		{"crash", commits[1], "already part"},
		{"crash", "0123abcd", "not a commit of this branch"},
		{"crash", "HEAD", "not a commit hash"},
		{"crash", "", "not a commit hash"},
		{suiteFailure, commits[2], "the problems of that run"},
		{"crash", commits[2], ""},
	} {
		r.Fixes = map[string][]string{c.problem: {c.fix}}
		err := checkFixes(o.root, map[string]runs{"lab": {r}})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("the fix %q of %s: got the error %v, want %q", c.fix, c.problem, err, c.want)
		}
	}
}

func TestOpenProblemOfARemovedSuiteIsRefused(t *testing.T) {
	o := sampleRepository(t, "")
	testkit.Check(t, update(o.root, []suite{{name: "lab"}}, recordRuns("miss")...))
	if err := checkResults(o.root, sampleSuites); err == nil || !strings.Contains(err.Error(), "unknown suite lab") {
		t.Errorf("got the error %v, want one about the unknown suite", err)
	}
}

func TestMissIsRecordedWhateverFollowsIt(t *testing.T) {
	o := sampleRepository(t, "slow")
	for _, target := range []string{"test-slow-and-edits", "test-slow", "test-good"} {
		err := verify(t.Context(), o, []suite{{name: "slow", target: target}})
		if want := target == "test-slow-and-edits"; (err != nil) != want {
			t.Errorf("%s: got the error %v, want an error: %t", target, err, want)
		}
	}
	results, err := load(o.root)
	testkit.Check(t, err)
	var got []string
	for _, r := range results["slow"] {
		got = append(got, r.verdict())
	}
	if want := []string{"skipped; missed crash", "passed; missed crash", "passed"}; !slices.Equal(got, want) {
		t.Errorf("the result file has %q, want %q", got, want)
	}
}
