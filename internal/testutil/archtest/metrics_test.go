package archtest

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestMetricsPage checks that the reference lists exactly the metrics that the source names, and
// that alerts and dashboards use no others. It reads the source because no single process exports
// the metrics of a leader, a standby and a certificate agent.
func TestMetricsPage(t *testing.T) {
	t.Parallel()
	const page = "docs/reference/metrics.md"
	find := func(pattern *regexp.Regexp, text string) (names []string) {
		for _, m := range pattern.FindAllStringSubmatch(linesWith(text, "holdfast_"), -1) {
			names = append(names, m[1])
		}
		return names
	}
	texts := repository(t)
	literal := regexp.MustCompile(`"(holdfast_\w+)"`)
	var exported []string
	for _, s := range load(t).files {
		if !s.test && within(s.pkg, "internal") && !within(s.pkg, "internal/testutil") {
			exported = append(exported, find(literal, texts[s.name])...)
		}
	}
	rows := find(regexp.MustCompile("(?m)^\\| `(holdfast_\\w+)"), texts[page])
	for _, metric := range exported {
		if !slices.Contains(rows, metric) {
			t.Errorf("%s has no row for %s; want a row for every metric", page, metric)
		}
	}
	word := regexp.MustCompile(`\b(holdfast_\w+)`)
	for _, name := range []string{page, "deploy/prometheus/alerts.yaml", "deploy/grafana/holdfast.json"} {
		if !strings.Contains(texts[name], "holdfast_") {
			t.Errorf("%s names no metric; want at least one", name)
		}
		for _, metric := range find(word, texts[name]) {
			if !slices.Contains(exported, metric) {
				t.Errorf("%s names %s; want only metrics that Holdfast exports", name, metric)
			}
		}
	}
}
