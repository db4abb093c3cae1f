package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// measured returns a run of put-16k on the given day, with one round for each of Holdfast's CPU times.
// etcd takes 100 µs, so the target is 80 µs. A time of 0 is a round that did not complete.
func measured(day int, code string, times ...float64) results {
	run := runInfo{Started: fmt.Sprint("day ", day), Code: code, Rounds: len(times), Conditions: [][2]string{{"Holdfast", "commit " + code + ", go1"}}}
	r := results{Runs: []runInfo{run}}
	for i, cpu := range times {
		ours := sample{Run: run.Started, Round: i + 1, Workload: "put-16k", Server: holdfast, CPU: cpu}
		theirs := ours
		theirs.Server, theirs.CPU = etcdPlain, 100
		if cpu == 0 {
			ours.Problem = "did not complete"
		}
		r.Samples = append(r.Samples, ours, theirs)
	}
	return r
}

func merged(t *testing.T, all ...results) (r results) {
	t.Helper()
	for _, later := range all {
		testkit.Check(t, r.merge(later))
	}
	return r
}

func TestNoRoundIsLeftOut(t *testing.T) {
	for name, c := range map[string]struct {
		runs             []results
		figures, verdict string
	}{
		"a repeat adds rounds":         {[]results{measured(1, "a", 900), measured(2, "a", 40, 50)}, "50 (40 to 900)", "met by the median; **missed in 1 of 3 rounds**"},
		"a run counts once":            {[]results{measured(1, "a", 90), measured(2, "a", 40), measured(2, "a", 40)}, "65 (40 to 90)", "met by the median; **missed in 1 of 2 rounds**"},
		"other code replaces rounds":   {[]results{measured(1, "a", 50), measured(2, "b", 40)}, "40", met},
		"other code keeps a miss":      {[]results{measured(1, "a", 900), measured(2, "b", 40), measured(3, "c", 30)}, "30", "met; " + unexplained},
		"other code keeps a bad round": {[]results{measured(1, "a", 40, 50, 900), measured(2, "b", 40)}, "40", "met; " + unexplained},
		"a present miss stands alone":  {[]results{measured(1, "a", 900), measured(2, "b", 800)}, "800", missed},
		"an incomplete round counts":   {[]results{measured(1, "a", 40), measured(2, "b", 0)}, "40", "met by the median; **missed in 1 of 2 rounds**"},
	} {
		r := merged(t, c.runs...)
		if got := r.samples("put-16k", holdfast).spread(cpuTime); got != c.figures {
			t.Errorf("%s: the figures are %s, want %s", name, got, c.figures)
		}
		if want := "| 0.80 | " + c.verdict + " |"; !strings.Contains(r.targets(), want) {
			t.Errorf("%s: the targets lack %q:\n%s", name, want, r.targets())
		}
	}
}

func TestNamedFixExplainsAMiss(t *testing.T) {
	r := merged(t, measured(1, "a", 900), measured(2, "b", 40))
	if got := r.Misses[0]; got.Commit != "a" || got.Figures != "900 against 100" {
		t.Errorf("the recorded miss is %+v, want commit a with 900 against 100", got)
	}
	r.Misses[0].Fix = "0123abcd"
	if want := "| 0.80 | met |"; !strings.Contains(r.targets(), want) {
		t.Errorf("the targets lack %q:\n%s", want, r.targets())
	}
}

func TestRunOfOneWorkloadKeepsTheOthers(t *testing.T) {
	first := measured(1, "a", 50)
	first.Samples = append(first.Samples, sample{Run: "day 1", Round: 1, Workload: "get", Server: holdfast, CPU: 7})
	r := merged(t, first, measured(2, "b", 40))
	if got := r.samples("get", holdfast).spread(cpuTime); got != "7" {
		t.Errorf("get = %q, want 7", got)
	}
	if want := "A later run measured `put-16k`; Holdfast: commit b"; !strings.Contains(r.section(), want) {
		t.Errorf("the page lacks %q:\n%s", want, r.section())
	}
}

func TestRepeatNamesItsShareOfTheRounds(t *testing.T) {
	r := merged(t, measured(1, "a", 50), measured(2, "a", 40))
	if want := "A later run measured `put-16k` (1 of its 2 rounds)"; !strings.Contains(r.section(), want) {
		t.Errorf("the page lacks %q:\n%s", want, r.section())
	}
}

func TestSmallerOrOlderRunIsNotPublished(t *testing.T) {
	sized := func(keys int, r results) results { r.Keys = keys; return r }
	trial := sized(100, measured(3, "b", 40))
	trial.Runs[0].Shortened = true
	for want, later := range map[string]results{
		"shortened trial":   trial,
		"smaller run":       sized(10, measured(3, "b", 40)),
		"must also measure": sized(1000, measured(3, "b", 0)),
		"a later run":       sized(100, measured(1, "a", 40)),
	} {
		r := merged(t, sized(100, measured(2, "b", 50)))
		if err := r.merge(later); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want %q", err, want)
		}
	}
}

func TestPublishedFilesCanBePublishedAgain(t *testing.T) {
	for _, name := range []string{"benchmarks.json", "benchmarks-long.json"} {
		got, err := load(name)
		testkit.Check(t, err)
		want, err := load(name)
		testkit.Check(t, err)
		if err := got.merge(want); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("merging %s into itself changed it or failed (%v), want no change", name, err)
		}
	}
}

func TestOnlyTheProductAndTheWorkloadsAreCode(t *testing.T) {
	root := t.TempDir()
	_, err := testkit.Output(exec.Command("git", "init", root))
	testkit.Check(t, err)
	for name, want := range map[string]bool{
		"internal/a/a.go": true, "go.sum": true, "test/bench/workloads.go": true,
		"internal/a/a_test.go": false, "internal/a/testdata/a": false, "README.md": false, "test/bench/benchmarks.json": false,
	} {
		before, err := codeDigest(t.Context(), root)
		testkit.Check(t, err)
		testkit.Check(t, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o700))
		testkit.Check(t, os.WriteFile(filepath.Join(root, name), []byte("new"), 0o600))
		after, err := codeDigest(t.Context(), root)
		testkit.Check(t, err)
		if got := after != before; got != want {
			t.Errorf("%s changes the code: %t, want %t", name, got, want)
		}
	}
}
