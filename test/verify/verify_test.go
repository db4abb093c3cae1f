package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// pass prints what `go test -v` prints for a test that passes.
const pass = `echo '--- PASS: TestA (0s)'`

// newRepository returns the options for a repository with one commit.
func newRepository(t *testing.T) options {
	o := options{root: t.TempDir(), out: io.Discard, length: time.Hour, seed: 7}
	write(t, o, ".gitignore", "bin\n")
	write(t, o, "bin/ran", "")
	write(t, o, foundFile, "# No cases.\n")

	cmd := exec.Command("sh", "-c", "git init && git add . && git -c user.name=test -c user.email=test@example.com commit -m test")
	cmd.Dir, cmd.Env = o.root, clustertest.Environment()
	_, err := testkit.Output(cmd)
	testkit.Check(t, err)
	return o
}

func write(t *testing.T, o options, name, text string) {
	t.Helper()
	testkit.Check(t, os.MkdirAll(filepath.Dir(filepath.Join(o.root, name)), 0o700))
	testkit.Check(t, os.WriteFile(filepath.Join(o.root, name), []byte(text), 0o600))
}

func read(t *testing.T, o options, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(o.root, name))
	testkit.Check(t, err)
	return string(data)
}

func wantText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("want %q in:\n%s", part, text)
		}
	}
}

func gateOf(checks ...check) []lane { return []lane{{name: "a", gate: checks}} }

const gateReport = reportDir + "/verify.md"

func TestGateFailsUnlessEveryTestRanAndPassed(t *testing.T) {
	for outcome, c := range map[string]check{
		"failed: TestB":                         {command: `echo '--- FAIL: TestB (0s)'; false`},
		"failed: TestHidden":                    {command: `echo '--- FAIL: TestHidden (0s)'; ` + pass},
		"failed: exit status 3":                 {command: `(exit 3) | cat; ` + pass},
		"skipped TestA/tpm":                     {command: pass + `; echo '    --- SKIP: TestA/tpm (0s)'`},
		"skipped 2 not finished":                {command: pass + `; echo $((1+1)) not finished`, incomplete: `\d+ not finished`},
		"missed the guarantee crash":            {command: `echo '  a_test.go:1: figure crash: **Missed.** 2 s.'; ` + pass},
		"its output does not show that tests r": {command: `echo ok`},
		"its output does not show that test":    {command: pass, summary: `^\d+ seeds$`},
		"failed: TestMidLine":                   {command: `echo 'text--- FAIL: TestMidLine (0s)'; ` + pass},
		"skipped TestMidLine":                   {command: `echo 'text--- SKIP: TestMidLine (0s)'; ` + pass},
		"missed the guarantee mid-line":         {command: `echo 'text    a_test.go:1: figure mid-line: **Missed.** 2 s.'; ` + pass},
		"did not finish the tests of b":         {command: pass + `; printf 'PASS\nlog\nok  \ta\t0s\nok  \tb\t0s\n'`},
		"its output does not show that tes":     {command: pass + `; echo 'testing: warning: no tests to run'`},
		"its output does not show that te":      {command: `true 4 seeds`, summary: `\d+ seeds`},
		"needs no-such-program":                 {command: pass, needs: "no-such-program"},
	} {
		t.Run(outcome, func(t *testing.T) {
			o := newRepository(t)
			c.name = "bad"

			err := runGate(t.Context(), o, gateOf(c, check{name: "good", command: pass}))

			if err == nil {
				t.Error("the gate passed")
			}
			wantText(t, read(t, o, gateReport), "| "+outcome, "| 1 test passed", "\nResult: failed\n")
		})
	}
}

func TestSuiteMayQuoteItsExpectedFailures(t *testing.T) {
	suite := check{name: "suite", command: `echo '--- FAIL: TestMesh (0s)'; echo 9 tests in scope pass`, summary: `^\d+ tests in scope pass`}
	testkit.Check(t, runGate(t.Context(), newRepository(t), gateOf(suite)))
}

func TestReportNamesTheCommitAndItsFigures(t *testing.T) {
	o := newRepository(t)
	commit, err := describeSource(o.root)
	testkit.Check(t, err)
	good := check{
		name:         "good",
		command:      `echo '    a_test.go:1: figure crash: 4 kills.'; echo '--- SKIP: FuzzA/1 (0s)'; ` + pass,
		inapplicable: `^Fuzz`,
	}

	testkit.Check(t, runGate(t.Context(), o, gateOf(good)))

	wantText(t, read(t, o, gateReport), "- crash (a/good): 4 kills.\n", "\nCommit: "+commit+"\n", "\nResult: passed\n")
}

func TestReportShowsThatTheSourceChangedDuringTheRun(t *testing.T) {
	for _, change := range []string{
		"touch new.go",
		"git -c user.name=test -c user.email=test@example.com commit --allow-empty -m later",
	} {
		o := newRepository(t)

		testkit.Check(t, runGate(t.Context(), o, gateOf(check{name: "edit", command: change + "; " + pass})))

		wantText(t, read(t, o, gateReport), modified+"\n")
	}
}

func TestPartOfTheGateWritesNoReportForARelease(t *testing.T) {
	all := []lane{
		{name: "a", gate: []check{{name: "good", command: pass}}},
		{name: "b", gate: []check{{name: "bad", command: "false"}}},
	}
	for _, selection := range []options{{lane: "a"}, {only: "GOOD"}} {
		o := newRepository(t)
		o.lane, o.only = selection.lane, selection.only

		testkit.Check(t, runGate(t.Context(), o, all))

		if _, err := os.Stat(filepath.Join(o.root, gateReport)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("with LANE=%s ONLY=%s, %s exists", o.lane, o.only, gateReport)
		}
	}
}

func TestMisspelledSelectionFails(t *testing.T) {
	for _, selection := range []options{{lane: "b"}, {only: "bad"}, {only: "("}} {
		o := newRepository(t)
		o.lane, o.only = selection.lane, selection.only
		if runGate(t.Context(), o, gateOf(check{name: "good", command: pass})) == nil {
			t.Errorf("the gate passed with LANE=%s ONLY=%s", o.lane, o.only)
		}
	}
}

func TestMalformedSettingIsRefused(t *testing.T) {
	for want, settings := range map[string][3]string{
		"LIST=yes": {"yes", "", ""},
		"HOURS=1h": {"", "1h", ""},
		"SEED=abc": {"", "", "abc"},
		"SEED=-3":  {"", "", "-3"},
	} {
		err := new(options).parse(settings[0], settings[1], settings[2])

		wantText(t, fmt.Sprint(err), want+" is not")
	}
}

func TestCheckThatCannotStartNamesItsNeedInsteadOfALog(t *testing.T) {
	err := runGate(t.Context(), newRepository(t), gateOf(check{name: "bad", command: pass, needs: "no-such-program"}))

	wantText(t, fmt.Sprint(err), "a/bad: needs no-such-program")
}

func TestGateWarnsOfUncommittedChanges(t *testing.T) {
	o := newRepository(t)
	var out strings.Builder
	o.out = &out
	write(t, o, "new.go", "")

	testkit.Check(t, runGate(t.Context(), o, gateOf(check{name: "good", command: pass})))

	wantText(t, out.String(), "has uncommitted changes")
}

func TestEnvironmentCannotShrinkACheck(t *testing.T) {
	t.Setenv("HOLDFAST_SEED", "5")
	t.Setenv("NODE_OPTIONS", "--test-skip-pattern=keys")
	t.Setenv("MAKEFLAGS", "i -- ONLY=keys")
	t.Setenv("GOWORK", "/go.work")
	o := newRepository(t)
	const isolated = `test -z "$HOLDFAST_SEED$NODE_OPTIONS$MAKEFLAGS"; test "$GOWORK" = off; `
	testkit.Check(t, runGate(t.Context(), o, gateOf(check{name: "a", command: isolated + pass})))

	for flags, refused := range map[string]bool{"-trimpath -run=X": true, "'-skip=a b'": true, "-short": true, "-trimpath": false} {
		if err := checkGoFlags(flags); (err != nil) != refused {
			t.Errorf("with GOFLAGS=%s, got %v, want a refusal: %t", flags, err, refused)
		}
	}
}

func TestInterruptedGateFails(t *testing.T) {
	o := newRepository(t)
	ctx, interrupt := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		done <- runGate(ctx, o, gateOf(
			check{name: "endless", command: pass + "; echo yes >bin/ran; exec sleep 600"},
			check{name: "later", command: pass, alone: true},
		))
	}()

	testkit.Until(t, "the check runs", func() bool { return read(t, o, "bin/ran") != "" })
	interrupt()

	if <-done == nil {
		t.Error("the gate passed")
	}
	wantText(t, read(t, o, gateReport), "| interrupted", "| not started", "\nResult: failed\n")
}

func TestClosedOutputInterruptsTheRun(t *testing.T) {
	ctx, stop := untilSignal(t.Context())
	defer stop()

	testkit.Check(t, syscall.Kill(os.Getpid(), syscall.SIGPIPE))

	testkit.Until(t, "the run is interrupted", func() bool { return ctx.Err() != nil })
}

func TestCheckThatHangsFails(t *testing.T) {
	r := newRunner(newRepository(t))
	r.spareTime = 100 * time.Millisecond

	res := r.run(t.Context(), task{"a", check{name: "endless", command: pass + "; exec sleep 600"}})

	wantText(t, res.outcome(), "did not finish within 100ms")
}

func TestCheckLeavesNoProcessBehind(t *testing.T) {
	o := newRepository(t)
	// The child notes the signal, and the check ends once the child is ready for it.
	const child = `mkfifo bin/ready; (trap 'echo stopped >bin/ran' TERM; (echo >bin/ready; exec sleep 600) & wait) & read <bin/ready; `

	testkit.Check(t, runGate(t.Context(), o, gateOf(check{name: "a", command: child + pass})))

	wantText(t, read(t, o, "bin/ran"), "stopped")
}

func TestProgramIsBuiltOnce(t *testing.T) {
	o := newRepository(t)
	r := newRunner(o)
	r.requirements = []requirement{{name: "tool", build: "echo built >>bin/ran"}, {name: "broken", build: "false"}}

	results := r.runTogether(t.Context(), []task{
		{"a", check{name: "first", command: pass, needs: "tool"}},
		{"a", check{name: "second", command: pass, needs: "tool broken"}},
	})

	if got := read(t, o, "bin/ran"); got != "built\n" {
		t.Errorf("the builds wrote %q, want one line", got)
	}
	wantText(t, results[0].outcome(), "passed")
	wantText(t, results[1].outcome(), "needs broken, which was not built")
}

func TestSearchReportsWhatItLeftOut(t *testing.T) {
	o := newRepository(t)
	write(t, o, "load/a_test.go", "func TestMain(m *testing.M) {}\nfunc TestSmall(t *testing.T) {}\nfunc TestLarge(t *testing.T) {}\n")
	const note = `echo "$HOLDFAST_FULL,$HOLDFAST_SEED,$HOLDFAST_MINUTES,` + testName + `" >>bin/ran; ` + pass

	testkit.Check(t, runSearch(t.Context(), o, []lane{{name: "a", search: []check{
		{name: "load", command: note, eachTestOf: "load", minutes: 1, longTests: map[string]int{"TestLarge": 31}},
		{name: "seeds", command: note, openEnded: true, minutes: 1},
		{name: "soak", command: note, openEnded: true, minutes: 120},
		{name: "cloud", command: note, needs: "no-such-program"},
	}}}))

	// TestLarge would take more than the half that sized checks get.
	wantText(t, read(t, o, "bin/ran"), "1,7,,TestSmall\n,7,")
	wantText(t, read(t, o, reportDir+"/search-7.md"),
		"- a/load:TestLarge: takes about 31 minutes\n",
		"- a/soak: needs at least 120 minutes\n",
		"- a/cloud: needs no-such-program\n",
		"| a/seeds ")
}

func TestSearchThatRunsNothingFails(t *testing.T) {
	o := newRepository(t)
	if runSearch(t.Context(), o, []lane{{name: "a", search: []check{{name: "long", command: pass, minutes: 61}}}}) == nil {
		t.Error("the search passed")
	}
}

func TestFailureOfTheSearchFailsTheGateUntilItIsFixed(t *testing.T) {
	o := newRepository(t)
	all := []lane{{
		name: "a",
		gate: []check{{name: "good", command: pass}},
		search: []check{{
			name:      "seeds",
			command:   `echo "  a_test.go:9: rerun: test -e bin/fixed; echo case $HOLDFAST_SEED"; false`,
			summary:   `^seed \d+ ran$`,
			openEnded: true,
		}},
	}}

	for range 2 {
		if runSearch(t.Context(), o, all) == nil {
			t.Fatal("the search passed")
		}
	}
	if got, want := read(t, o, foundFile), "# No cases.\na/seeds test -e bin/fixed; echo case 7\n"; got != want {
		t.Errorf("the found cases are %q, want %q", got, want)
	}

	if runGate(t.Context(), o, all) == nil {
		t.Error("the gate passed before the fix")
	}
	for _, only := range []string{"seeds", "a/seeds", "found"} {
		part := o
		part.only = only
		wantText(t, fmt.Sprint(runGate(t.Context(), part, all)), "1 of 1 checks failed, such as a/seeds:found-2")
	}
	write(t, o, "bin/fixed", "")
	testkit.Check(t, runGate(t.Context(), o, all))
}

func TestFoundCaseKeepsTheSettingsOfItsCheck(t *testing.T) {
	o := newRepository(t)
	race := check{name: "race", command: `RACE=1; echo "rerun: true"; false`, repeatWhole: true}
	all := []lane{{name: "a", search: []check{race}}}

	if runSearch(t.Context(), o, all) == nil {
		t.Fatal("the search passed")
	}

	wantText(t, read(t, o, foundFile), "RACE=1")
	cases, err := readFound(o.root, all)
	if err != nil || len(cases) != 1 || !cases[0].alone {
		t.Errorf("got %+v and %v, want one case that runs alone", cases, err)
	}
	if runGate(t.Context(), o, all) == nil {
		t.Error("the gate passed before the fix")
	}
}
