package main

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const sampleMakefile = `
test-good:
	@echo $@$(SIZE)$(ONLY) >>bin/ran; echo '    a_test.go:1: figure crash: 3 | 4 kills.'; echo '--- PASS: TestA (0s)'
test-bad:
	@echo $@ >>bin/ran; echo 'figure crash: Nothing was lost.'; echo '--- FAIL: TestB (0s)'; false
test-partial:
	@echo '--- PASS: TestA (0s)'; echo '    --- SKIP: TestA/tpm (0s)'
test-empty:
	@echo 'ok  a  0.1s [no tests to run]'
test-edits:
	@echo '--- PASS: TestA (0s)' | tee new.go
test-unfinished:
	@echo '--- PASS: TestA (0s)'; echo '2 not finished'
test-finds:
	@touch leftover; false
test-slow:
	@echo 'figure crash: **Missed.** 2 s.'; echo '--- PASS: TestA (0s)'
test-slow-and-edits: test-slow
	@touch new.go
test-slow-and-endless: test-slow test-endless
test-endless:
	@echo $@ >>bin/ran; exec sleep 600
`

var sampleSuites = []suite{
	{name: "bad"}, {name: "good", short: "SIZE=1", minutes: 90}, {name: "partial"}, {name: "empty"},
	{name: "lacking", needs: "no-such-program"}, {name: "edits"}, {name: "endless"},
	{name: "unfinished", incomplete: `\d+ not finished`}, {name: "finds"},
}

// sampleRepository returns the options for a new repository with the sample suites.
func sampleRepository(t *testing.T, only string) options {
	o := options{root: t.TempDir(), only: only, jobs: 1, out: io.Discard}
	for name, text := range map[string]string{
		"Makefile": sampleMakefile, ".gitignore": "bin\n", "bin/ran": "", tuningFile: "",
		pageFile:  "| Crash | <!-- crash -->old | `good`, `bad`, `endless` |\n",
		benchFile: "<!-- verify: good crash -->\n\n| A | B |\n|-|-|\n| old |\n\nold\n\n<!-- verify: bad crash -->\n\n| A |\n|-|\n| old |\n\nold\n",
	} {
		testkit.Check(t, os.MkdirAll(filepath.Dir(filepath.Join(o.root, name)), 0o700))
		testkit.Check(t, os.WriteFile(filepath.Join(o.root, name), []byte(text), 0o600))
	}
	commit(t, o)
	return o
}

func commit(t *testing.T, o options) {
	cmd := exec.Command("sh", "-c", "git init && git add . && git -c user.name=test -c user.email=test@example.com commit -m test")
	cmd.Dir, cmd.Env = o.root, clustertest.Environment()
	_, err := testkit.Output(cmd)
	testkit.Check(t, err)
}

func read(t *testing.T, root, name string) string {
	data, err := os.ReadFile(filepath.Join(root, name))
	testkit.Check(t, err)
	return string(data)
}

func TestOnlyACompleteRunCountsAsPassed(t *testing.T) {
	o := sampleRepository(t, "")
	for _, c := range []struct {
		name string
		want outcome
	}{{"good", passed}, {"bad", failed}, {"partial", skipped}, {"unfinished", skipped}, {"empty", failed}, {"lacking", skipped}, {"misspelled", ""}, {"edits", ""}} {
		o.only = c.name
		failure := verify(t.Context(), o, sampleSuites)
		results, err := load(o.root)
		testkit.Check(t, err)
		if got := results[c.name].latest().Outcome; got != c.want || (failure == nil) != (c.want == passed) {
			t.Errorf("%s: got the outcome %q and the error %v, want %q", c.name, got, failure, c.want)
		}
	}
	if page, want := read(t, o.root, pageFile), `-->\*Not established.*<br>3 \\\| 4 kills.<br>.bad. has no result.<br>.bad. failed.*<br>.endless. has no result`; !regexp.MustCompile(want).MatchString(page) {
		t.Errorf("the page does not match %q:\n%s", want, page)
	}
	if page := read(t, o.root, benchFile); !strings.Contains(page, "|-|-|\n| 3 | 4 kills. |\n") || !strings.Contains(page, "not been measured") || strings.Contains(page, "old") {
		t.Errorf("the tables do not show exactly the figures of the suite that passed:\n%s", page)
	}
}

func TestRunResumesUntilTheSourceChanges(t *testing.T) {
	t.Setenv("ONLY", "-leaked")
	o := sampleRepository(t, "go*,bad")
	runs := func(when, want string) {
		t.Helper()
		before := read(t, o.root, "bin/ran")
		if verify(t.Context(), o, sampleSuites) == nil {
			t.Errorf("%s: the run succeeded although a suite fails", when)
		}
		if got := strings.Join(strings.Fields(read(t, o.root, "bin/ran")[len(before):]), " "); got != want {
			t.Errorf("%s: ran %q, want %q", when, got, want)
		}
	}
	o.limit = time.Hour
	runs("with too little time", "test-bad")
	o.short = true
	runs("shortened", "test-good1 test-bad")
	o.short, o.limit = false, 0
	runs("in full", "test-good test-bad")
	commit(t, o)
	runs("after the results were committed", "test-bad")
	testkit.Check(t, os.WriteFile(filepath.Join(o.root, "new.go"), nil, 0o600))
	runs("after a change", "test-good test-bad")
}

func TestFailureThatChangesTheSourceIsRecordedAndEndsTheRun(t *testing.T) {
	o := sampleRepository(t, "finds,good")
	failure := verify(t.Context(), o, sampleSuites)
	results, err := load(o.root)
	testkit.Check(t, err)
	if ran := read(t, o.root, "bin/ran"); failure == nil || results["finds"].latest().Outcome != failed || ran != "" {
		t.Errorf("got the error %v and the results %v after running %q, want a recorded failure and no later suite", failure, results, ran)
	}
}

func TestFuzzInputIsSourceOnlyOnceItIsTracked(t *testing.T) {
	o := sampleRepository(t, "")
	write := func(name, text string) source {
		path := filepath.Join(o.root, name)
		testkit.Check(t, os.MkdirAll(filepath.Dir(path), 0o700))
		testkit.Check(t, os.WriteFile(path, []byte(text), 0o600))
		s, err := identify(o.root)
		testkit.Check(t, err)
		return s
	}
	const input = "a/b/testdata/fuzz/FuzzA/1"
	clean, err := identify(o.root)
	testkit.Check(t, err)
	if got := write(input, "found"); got != clean {
		t.Errorf("an untracked input changed the source from %v to %v", clean, got)
	}
	for _, name := range []string{input, "a/b/testdata/golden"} {
		commit(t, o)
		before, err := identify(o.root)
		testkit.Check(t, err)
		if got := write(name, "edited"); got.Digest == before.Digest || got.Commit != before.Commit+"-dirty" {
			t.Errorf("the source is %v before and %v after writing %s", before, got, name)
		}
	}
}

func TestMissingProgramKeepsAnEarlierResultButFailsTheRun(t *testing.T) {
	o := sampleRepository(t, "good")
	testkit.Check(t, verify(t.Context(), o, sampleSuites))
	before := read(t, o.root, resultFile)
	testkit.Check(t, os.WriteFile(filepath.Join(o.root, "new.go"), nil, 0o600))
	failure := verify(t.Context(), o, []suite{{name: "good", needs: "no-such-program"}})
	if after := read(t, o.root, resultFile); failure == nil || after != before {
		t.Errorf("got the error %v and the results %s, want an error and %s", failure, after, before)
	}
}

func TestInterruptedSuiteHasAResultOnlyIfItMissed(t *testing.T) {
	for target, want := range map[string]string{"test-endless": "not run", "test-slow-and-endless": "skipped; missed crash"} {
		o := sampleRepository(t, "endless")
		ctx, interrupt := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- verify(ctx, o, []suite{{name: "endless", target: target}}) }()
		testkit.Until(t, "the suite runs", func() bool { return read(t, o.root, "bin/ran") != "" })
		interrupt()
		failure := <-done
		results, err := load(o.root)
		testkit.Check(t, err)
		if got := results["endless"].latest().verdict(); failure == nil || got != want {
			t.Errorf("%s: got the error %v and the outcome %q, want an error and %q", target, failure, got, want)
		}
	}
}

func TestPageMatchesTheResultFile(t *testing.T) {
	root := clustertest.Root(t)
	results, err := load(root)
	testkit.Check(t, err)
	testkit.Check(t, checkResults(root, suites))
	page := read(t, root, pageFile)
	for _, name := range pages {
		if text := read(t, root, name); render(text, suites, results) != text {
			t.Errorf("%s differs from the result file; run `make docs`", name)
		}
	}
	for _, m := range scenarioCells.FindAllStringSubmatch(page, -1) {
		if _, err := selectSuites(suites, strings.ReplaceAll(m[2], "`", "")); err != nil {
			t.Errorf("scenario %s: %v", m[1], err)
		}
	}
}

func TestEveryTargetBelongsToATier(t *testing.T) {
	root := clustertest.Root(t)
	rules := read(t, root, "test/suites.mk")
	lists := regexp.MustCompile(`(INTEGRATION|EXTENDED) := (.*\\\n)*.*`).FindAllString(read(t, root, "Makefile"), -1)
	known := append(strings.Fields(strings.Join(lists, " ")), "test-race-quick", "test-robustness-quick") // subsets of suites
	for _, s := range suites {
		target := strings.Fields(s.command(false))[1]
		if known = append(known, target); !strings.Contains(rules, "\n"+target+":") {
			t.Errorf("suite %s has no target %s", s.name, target)
		}
	}
	for _, m := range regexp.MustCompile(`(?m)^((?:test-|fuzz)\S*):.*\n\t`).FindAllStringSubmatch(rules, -1) {
		if !slices.Contains(known, m[1]) {
			t.Errorf("no tier runs %s; add it to suites.go, or to INTEGRATION or EXTENDED in the Makefile", m[1])
		}
	}
}
