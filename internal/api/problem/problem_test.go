package problem

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write docs/reference/problems.md and the missing alert rules instead of comparing them")

const (
	rulesFile = "../../../deploy/prometheus/alerts.yaml"
	pageFile  = "../../../docs/reference/problems.md"
)

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// alert is a rule that fires for one reason.
type alert struct {
	name string
	Problem
}

func alertsOf(rules string) (alerts []alert) {
	fires := regexp.MustCompile(`(?s)^(\w+).*holdfast_needs\{reason=~?"([\w-]+)[^"]*"\}\)* > 0.*severity: (\w+).*summary: "(?:\{\{ \$value \}\} )?([^\n]*)"\n.*runbook: (\S+)`)
	for _, rule := range strings.Split(rules, "- alert: ")[1:] {
		if m := fires.FindStringSubmatch(rule); m != nil {
			alerts = append(alerts, alert{m[1], Problem{Reason: m[2], Severity: Severity(m[3]), Summary: m[4], Manual: m[5]}})
		}
	}
	return alerts
}

func TestReasonsAreDistinct(t *testing.T) {
	t.Parallel()
	for _, p := range All() {
		if first := Of(p.Reason, ""); first != p {
			t.Errorf("the reason %q is declared twice, want once, because a repeated label makes every scrape fail", p.Reason)
		}
	}
}

func TestUnknownReasonKeepsItsSeverity(t *testing.T) {
	t.Parallel()
	if got, want := Of("later", Warning), (Problem{Reason: "later", Severity: Warning}); got != want {
		t.Errorf("Of(later) = %+v, want %+v", got, want)
	}
}

func TestManualHasEverySection(t *testing.T) {
	t.Parallel()
	punctuation := regexp.MustCompile(`[^\w -]`)
	for _, p := range All() {
		page, anchor, _ := strings.Cut(p.Manual, "#")
		found := anchor == "" && p.Severity == Advice // a runbook needs an anchor
		for line := range strings.Lines(read(t, "../../../"+page)) {
			title := punctuation.ReplaceAllString(strings.ToLower(line), "")
			found = found || line[0] == '#' && strings.ReplaceAll(strings.TrimSpace(title), " ", "-") == anchor
		}
		if !found {
			t.Errorf("%s refers to %s, want a heading with that anchor", p.Reason, p.Manual)
		}
	}
}

// procedures has the released runbooks that name a procedure, to which the problem's section leads.
var procedures = map[string]string{
	"no-quorum":      "docs/cluster/disaster-recovery.md#force-a-new-cluster",
	"member-silent":  "docs/cluster/membership.md#replace-a-dead-member",
	"read-only":      "docs/cluster/failover.md#fail-over",
	"former-cluster": "docs/cluster/failover.md#fail-over",
}

// ownRules has the problems whose released alerts evaluate other metrics than holdfast_needs. A
// second rule would fire for the same condition.
var ownRules = map[string]string{"store-fills": "HoldfastStoreFills"}

func TestAlertsMatchProblems(t *testing.T) {
	t.Parallel()
	count := map[string]int{}
	for reason, name := range ownRules {
		count[reason] = strings.Count(read(t, rulesFile), "- alert: "+name+"\n")
	}
	for _, a := range alertsOf(read(t, rulesFile)) {
		count[a.Reason]++
		want := Of(a.Reason, "undeclared")
		if want.Manual = cmp.Or(procedures[a.Reason], want.Manual); a.Problem != want || want.Severity == Advice {
			t.Errorf("%s has\n%+v, want a problem that fails the check and matches its declaration\n%+v", a.name, a.Problem, want)
		}
	}
	for _, p := range All() {
		if p.Severity != Advice && count[p.Reason] != 1 {
			t.Errorf("%s has %d alert rules, want 1; `make docs` adds a missing rule", p.Reason, count[p.Reason])
		}
	}
}

// withRules returns rules with a default rule for each problem that has none, and the alerts' names
// by reason.
func withRules(rules string) (string, map[string]string) {
	const before = "      - alert: HoldfastAgentsCutOff"
	names := maps.Clone(ownRules)
	for _, a := range alertsOf(rules) {
		names[a.Reason] = a.name
	}
	for _, p := range All() {
		if p.Severity == Advice || names[p.Reason] != "" {
			continue
		}
		name := "Holdfast"
		for word := range strings.SplitSeq(p.Reason, "-") {
			name += strings.ToUpper(word[:1]) + word[1:]
		}
		names[p.Reason] = name
		rules = strings.Replace(rules, before, fmt.Sprintf(`      - alert: %s
        expr: max by (job) (holdfast_needs{reason=%q}) > 0
        labels:
          severity: %s
        annotations:
          summary: %q
          description: "Run `+"`holdfast status`"+` for the affected members and the recommended action."
          runbook: %s
`, name, p.Reason, p.Severity, p.Summary, p.Manual)+before, 1)
	}
	return rules, names
}

func TestPage(t *testing.T) {
	rules, alerts := withRules(read(t, rulesFile))
	page := "# Problem reference\n\n<!-- Generated from internal/api/problem by `make docs`. -->\n\n" +
		"Each entry of `holdfast status` has one of these reasons. A reason links to its section of the manual.\n\n" +
		"## Problems\n\nProblems fail `holdfast status --check`. The metric `holdfast_needs{reason}` counts them, " +
		"and each has an [alert](../cluster/alerts.md).\n"
	rows := map[Severity]string{}
	advice := "\n## Advice\n\nAdvice does not fail the check, and has no metric.\n\n| Reason | Meaning |\n|---|---|\n"
	for _, p := range All() {
		link := fmt.Sprintf("[`%s`](../%s)", p.Reason, strings.TrimPrefix(p.Manual, "docs/"))
		if p.Severity == Advice {
			advice += fmt.Sprintf("| %s | %s. |\n", link, p.Summary)
		} else {
			rows[p.Severity] += fmt.Sprintf("| %s | %s | %s. |\n", link, alerts[p.Reason], p.Summary)
		}
	}
	for _, severity := range []Severity{Critical, Warning} {
		page += fmt.Sprintf("\n### Severity `%s`\n\n| Reason | Alert | Meaning |\n|---|---|---|\n%s", severity, rows[severity])
	}
	if page += advice; *rewrite {
		write(t, pageFile, page)
		write(t, rulesFile, rules)
	} else if read(t, pageFile) != page {
		t.Errorf("%s is out of date, want the page that `make docs` writes", pageFile)
	}
}

func TestReferenceListsEveryAlert(t *testing.T) {
	t.Parallel()
	names := regexp.MustCompile(`Holdfast[A-Z]\w+`)
	listed := map[string]bool{}
	for _, name := range names.FindAllString(read(t, pageFile)+read(t, "../../../docs/reference/alerts.md"), -1) {
		listed[name] = true
	}
	for _, rule := range strings.Split(read(t, rulesFile), "- alert: ")[1:] {
		name := names.FindString(rule)
		if !listed[name] {
			t.Errorf("the reference omits %s, want a row for it", name)
		}
		delete(listed, name)
	}
	for name := range listed {
		t.Errorf("the reference lists %s, want a rule with that name", name)
	}
}
