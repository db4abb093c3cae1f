package main

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const pageFile = "../../docs/reference/benchmarks.md"

// TestPage checks that the page and the chart show the stored samples.
func TestPage(t *testing.T) {
	page, err := os.ReadFile(pageFile)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"benchmarks.json", "benchmarks-long.json"} {
		r, err := load(name)
		if err != nil {
			t.Fatal(err)
		}
		want, err := r.page(page)
		if err != nil {
			t.Fatal(err)
		}
		chart := r.chart()
		if r.file() != name || !bytes.Equal(page, want) || chart != "" && chart != read(filepath.Join(filepath.Dir(pageFile), chartFile)) {
			t.Errorf("the page or its chart does not match %s; run in test/bench: go run . -from %[1]s -write %s", name, pageFile)
		}
		for _, s := range r.Samples {
			if !slices.ContainsFunc(r.workloads(), func(w workload) bool { return w.name == s.Workload && w.runsOn(s.Server) }) {
				t.Errorf("%s: no table shows %s on %s", name, s.Workload, s.Server)
			}
		}
	}
}

func TestVerdicts(t *testing.T) {
	r := results{Samples: []sample{
		{Workload: "put-4k", Server: etcdPlain, CPU: 90, P99: 20, P999: 30},
		{Workload: "put-4k", Server: etcdPlain, CPU: 110, P99: 20, P999: 30},
		{Workload: "put-4k", Server: etcdSplit, CPU: 50, P99: 10, P999: 40},
		{Workload: "put-4k", Server: holdfast, CPU: 60, P99: 13, P999: 30},
		{Workload: "put-16k", Server: etcdPlain, CPU: 1000, P99: 10, P999: 10},
		{Workload: "put-16k", Server: holdfast, CPU: 801, P99: 12, P999: 5},
		{Workload: "put-512k", Server: etcdPlain, CPU: 100},
		{Workload: "put-512k", Server: holdfast, CPU: 1, Failed: 1, Failures: map[string]int64{"put: timeout": 1}},
		{Workload: "dns-a", Server: holdfastAgent, CPU: 10},
	}}
	section := r.section()
	for _, want := range []string{
		"| put of 4 KiB, 64 clients: CPU µs | 100 | 60.0 | 0.60 | 0.60 | 0.50 | met |",
		"| put of 16 KiB, 64 clients: CPU µs | 1,000 | 801 | 0.81 | 0.80 | 0.60 | **missed** |",
		"| 0.01 | 1.00 | 0.80 | **requests failed** |",
		"| Consul DNS A query: CPU µs | - | 10.0 | - | 0.60 | 0.33 | not measured |",
		"| put of 4 KiB, 64 clients | 10.0 | 13.0 | 1.30 | 30.0 | 30.0 | 1.00 | **missed** |",
		"| put of 16 KiB, 64 clients | 10.0 | 12.0 | 1.20 | 10.0 | 5.00 | 0.50 | met |",
		"Holdfast meets 1 of these 13 targets.", "1 times put: timeout",
	} {
		if !strings.Contains(section, want) {
			t.Errorf("missing: %s", want)
		}
	}
	if t.Failed() {
		t.Log(section)
	}
}

func TestSelectGroups(t *testing.T) {
	// The puts among many keys need the keys that the reads create.
	groups, err := selectGroups(longWorkloads(1000, time.Minute), "many-keys-put")
	if err != nil || len(groups) != 1 || groups[0][0].name != "many-keys-get" {
		t.Errorf("%v, %v", groups, err)
	}
	if _, err := selectGroups(standardWorkloads(), "put-4k,put"); err == nil || !strings.Contains(err.Error(), `"put"`) {
		t.Errorf("an unknown row: %v", err)
	}
}
