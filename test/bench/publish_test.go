package main

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// testMachine appears in the conditions of the runs in these tests.
const testMachine = "the machine of this test"

// completeRun returns a run in which every figure is 1, with copies of the repository's pages.
func completeRun(t *testing.T, r results) *bench {
	t.Helper()
	r.Rounds, r.Conditions = leastRounds, [][2]string{{"machine", testMachine}}
	r.Keys, r.CompactInterval = defaultKeys, defaultCompactInterval
	for _, w := range r.workloads() {
		for _, server := range defaultServers {
			if w.runsOn(server) {
				r.Samples = append(r.Samples, sample{Round: 1, Workload: w.name, Server: server, CPU: 1, MiB: 1})
			}
		}
	}

	b := &bench{root: t.TempDir(), results: r}
	b.options = options{binary: "holdfast", long: r.Long, scale: 1, keys: r.Keys, compactInterval: r.CompactInterval}
	for name, text := range pages("../..") {
		path := filepath.Join(b.root, name)
		testkit.Check(t, os.MkdirAll(filepath.Dir(path), 0o700))
		testkit.Check(t, os.WriteFile(path, []byte(text), 0o600))
	}
	return b
}

func pages(root string) map[string]string {
	texts := map[string]string{}
	for _, name := range []string{benchmarksPage, performancePage, readme} {
		texts[name] = read(filepath.Join(root, name))
	}
	return texts
}

func TestCompleteRunReplacesOnlyItsSections(t *testing.T) {
	for _, kind := range []results{{}, {Long: true}, {Confined: true}} {
		t.Run(kind.kind(), func(t *testing.T) {
			b := completeRun(t, kind)
			before := pages(b.root)

			_, err := b.publish()
			testkit.Check(t, err)

			after := pages(b.root)
			if got := strings.Count(after[benchmarksPage], testMachine); got != 1 {
				t.Errorf("the page names the run's machine %d times, want once", got)
			}
			for name, section := range b.results.sections() {
				head, _, _ := strings.Cut(before[name], "<!-- "+kind.kind()+": generated from here -->")
				_, tail, _ := strings.Cut(before[name], "<!-- "+kind.kind()+": generated to here -->")
				if !strings.Contains(after[name], section) {
					t.Errorf("%s lacks the run's section", name)
				}
				if !strings.HasPrefix(after[name], head) || !strings.HasSuffix(after[name], tail) {
					t.Errorf("%s has changed outside the run's section", name)
				}
			}
		})
	}
}

func TestCompleteRunReplacesItsChart(t *testing.T) {
	b := completeRun(t, results{Long: true})

	_, err := b.publish()
	testkit.Check(t, err)

	if got := read(filepath.Join(b.root, "docs/reference/store-size.svg")); !strings.Contains(got, "<svg") {
		t.Errorf("the chart is %q, want an SVG image", got)
	}
}

func TestCompleteRunPublishesItsMisses(t *testing.T) {
	b := completeRun(t, results{})
	b.results.Samples = append(b.results.Samples, sample{Round: 2, Workload: "get", Server: holdfast, Problem: "did not complete"})

	_, err := b.publish()
	testkit.Check(t, err)

	after := pages(b.root)
	if want := "Consul KV get: CPU µs | 0.50 | **missed** |"; !strings.Contains(after[performancePage], want) {
		t.Errorf("the targets lack %q", want)
	}
	if want := "`get` did not complete."; !strings.Contains(after[benchmarksPage], want) {
		t.Errorf("the page lacks %q", want)
	}
}

func TestPartialRunChangesNoPage(t *testing.T) {
	without := func(omitted func(sample) bool) func(*bench) {
		return func(b *bench) { b.results.Samples = slices.DeleteFunc(b.results.Samples, omitted) }
	}
	for _, c := range []struct {
		reason string
		long   bool
		change func(*bench)
	}{
		{"selected workloads", false, func(b *bench) { b.rows = "*" }},
		{"two builds", false, func(b *bench) { b.baseline = "holdfast" }},
		{"scaled", false, func(b *bench) { b.scale = 0.5 }},
		{"profile", false, func(b *bench) { b.profile = "profiles" }},
		{"fewer than 3 rounds", false, func(b *bench) { b.results.Rounds = 2 }},
		{"fewer keys", true, func(b *bench) { b.keys /= 10 }},
		{"shorter compaction interval", true, func(b *bench) { b.compactInterval /= 10 }},
		{"no figures for consul", false, without(func(s sample) bool { return s.Server == consul })},
		{"apiserver has no figures", false, without(func(s sample) bool { return s.Workload == apiServer })},
	} {
		b := completeRun(t, results{Long: c.long})
		c.change(b)

		outcome, err := b.publish()
		testkit.Check(t, err)

		if !strings.Contains(outcome, c.reason) {
			t.Errorf("got %q, want the reason %q", outcome, c.reason)
		}
		if !maps.Equal(pages(b.root), pages("../..")) {
			t.Errorf("%s: a page has changed", c.reason)
		}
	}
}

func TestMissingMarkerChangesNoPage(t *testing.T) {
	b := completeRun(t, results{})
	testkit.Check(t, os.WriteFile(filepath.Join(b.root, readme), []byte("# Holdfast\n"), 0o600))
	before := pages(b.root)

	if _, err := b.publish(); err == nil || !strings.Contains(err.Error(), "markers") {
		t.Errorf("got %v, want an error about the markers", err)
	}
	if !maps.Equal(pages(b.root), before) {
		t.Error("a page has changed")
	}
}

func TestRunSavesItsReportAndRounds(t *testing.T) {
	want := completeRun(t, results{}).results
	name := filepath.Join(t.TempDir(), "reports", "bench")

	testkit.Check(t, want.save(name))

	var got results
	testkit.Check(t, json.Unmarshal([]byte(read(name+".json")), &got))
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the saved rounds are %+v, want %+v", got, want)
	}
	if report := read(name + ".md"); !strings.Contains(report, testMachine) || !strings.Contains(report, "put-16k: CPU µs") {
		t.Errorf("want the conditions and the figures in the report, got:\n%s", report)
	}
}
