package health

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestAlerts checks that the reasons, the alert rules and the rows of the reference match one to one.
func TestAlerts(t *testing.T) {
	t.Parallel()
	rules, err := os.ReadFile("../../../deploy/prometheus/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("../../../docs/reference/alerts.md")
	if err != nil {
		t.Fatal(err)
	}
	inRules, onPage := map[string]string{}, map[string]string{} // reasons by alert
	var reasons []string
	problem := regexp.MustCompile(`holdfast_needs\{reason=~?"([\w-]+)[^"]*"\}\)* > 0`)
	for _, rule := range strings.Split(string(rules), "- alert: ")[1:] {
		reason := ""
		if m := problem.FindStringSubmatch(rule); m != nil {
			reason = m[1]
			reasons = append(reasons, reason)
		}
		inRules[strings.Fields(rule)[0]] = reason
	}
	row := regexp.MustCompile("(?m)^\\| (Holdfast[\\w, ]+) \\|(?: `([\\w-]+)` \\|)?")
	for _, m := range row.FindAllStringSubmatch(string(page), -1) {
		for alert := range strings.SplitSeq(m[1], ", ") {
			onPage[alert] = m[2]
			if _, ok := inRules[alert]; !ok {
				t.Errorf("the page lists %s; want a rule with that name", alert)
			}
		}
	}
	for alert, want := range inRules {
		if got, ok := onPage[alert]; !ok || got != want {
			t.Errorf("the page has no row for %s with the reason %q", alert, want)
		}
	}
	want := append(needReasons(), "no-servers") // only client agents report this reason
	slices.Sort(want)
	if slices.Sort(reasons); !slices.Equal(reasons, want) {
		t.Errorf("the rules have the reasons\n%q, want\n%q", reasons, want)
	}
}

func TestReasonsAreDistinct(t *testing.T) {
	if all := slices.Sorted(slices.Values(needReasons())); len(slices.Compact(slices.Clone(all))) != len(all) {
		t.Errorf("a repeated reason makes every scrape fail: %q", all)
	}
}
