package health

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// TestAlerts: every reason has an alert rule, and a row of the page that says what to do.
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
	for _, reason := range needReasons() {
		if !strings.Contains(string(rules), `{reason="`+reason+`"}) > 0`) && reason != needQuorum { // its rule has two reasons
			t.Errorf("no rule for %s", reason)
		}
		if !strings.Contains(string(page), "| `"+reason+"` |") {
			t.Errorf("no row for %s", reason)
		}
	}
}

func TestReasonsAreDistinct(t *testing.T) {
	if all := slices.Sorted(slices.Values(needReasons())); len(slices.Compact(slices.Clone(all))) != len(all) {
		t.Errorf("a repeated reason makes every scrape fail: %q", all)
	}
}
