package main

import (
	"encoding/xml"
	"fmt"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestSlowestBucketIgnoresEarlierObservations(t *testing.T) {
	scrape := func(counts [3]int) histograms {
		var text strings.Builder
		for i, bound := range []string{"0.001", "0.002", "+Inf"} {
			fmt.Fprintf(&text, "a_bucket{op=\"put\",le=%q} %d\n", bound, counts[i])
			fmt.Fprintf(&text, "a_bucket{op=\"txn\",le=%q} 1e+06\n", bound)
		}
		h, err := parseHistograms(text.String())
		testkit.Check(t, err)
		return h
	}
	for want, after := range map[string][3]int{"": {1, 2, 3}, "0 to 1": {5, 6, 7}, "1 to 2": {5, 7, 8}, "above 2": {5, 6, 8}} {
		if got := scrape(after).slowestSince(scrape([3]int{1, 2, 3}), "a", "absent").String(); got != want {
			t.Errorf("with the counts %v, the slowest bucket is %q, want %q", after, got, want)
		}
	}
}

func TestDetailsShowTheTimingsOfEachRound(t *testing.T) {
	r := results{Long: true, Samples: []sample{
		{Workload: "kubernetes", Server: holdfast, P99: 10, P999: 20, SlowestSync: &bucket{8, 16}, SlowestApply: &bucket{4, 8}},
		{Workload: "kubernetes", Server: holdfast, P99: 200, P999: 400, SlowestSync: &bucket{256, 512}, SlowestApply: &bucket{2, 4}},
	}}
	for _, want := range []string{"on Holdfast | 1 | 10 | 20 | 8 to 16 | 4 to 8 |", "on Holdfast | 2 | 200 | 400 | 256 to 512 | 2 to 4 |"} {
		if !strings.Contains(r.details(), want) {
			t.Errorf("the details lack %q:\n%s", want, r.details())
		}
	}
}

func TestSizeChartNeedsEveryPoint(t *testing.T) {
	r := results{Long: true, Keys: 10_000_000}
	for _, g := range sizeWorkloads(r.Keys) {
		for _, w := range g {
			if strings.Contains(r.section(), ".svg") {
				t.Errorf("the page has a chart without %s, want none", w.name)
			}
			r.Samples = append(r.Samples, sample{Workload: w.name, Server: etcdPlain, CPU: 123, MiB: 4567}, sample{Workload: w.name, Server: holdfast, CPU: 89, MiB: 321})
		}
	}
	_, chart := r.chart()
	testkit.Check(t, xml.Unmarshal([]byte(chart), new(struct{})))
	for label, want := range map[string]int{"123": 8, "89": 8, "4,567": 4, "321": 4, "100,000": 1, "10,000,000": 1} {
		if got := strings.Count(chart, ">"+label+"<"); got != want {
			t.Errorf("the chart has the label %s %d times, want %d", label, got, want)
		}
	}
}
