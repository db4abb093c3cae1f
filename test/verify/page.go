package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/test/scorecard/record"
)

var (
	// scenarioCells matches the last two cells of a row: the result, which begins with the name of
	// the scenario in a comment, and the suites that test it.
	scenarioCells = regexp.MustCompile("(?m)<!-- ([a-z-]+) -->.*\\| (`.*`) \\|$")
	suiteName     = regexp.MustCompile(`[a-z0-9-]+`)
	suiteTable    = regexp.MustCompile(`(?m)^\| Suite \|.*\n(\|.*\n)*`)
	// figureTable matches a comment with the names of a suite and of a table, the table's header, its
	// rows and its caption.
	figureTable  = regexp.MustCompile(`(?m)^(<!-- verify: ([a-z-]+) ([a-z-]+) -->\n\n\|.*\n\|.*\n)(?:\|.*\n)*\n.*\n`)
	partialCount = regexp.MustCompile(`(\d+) of (\d+)`)
	cellText     = strings.NewReplacer("|", `\|`, "<", "&lt;")
)

// render replaces the generated parts of a page.
func render(page string, all []suite, results map[string]runs) string {
	page = scenarioCells.ReplaceAllStringFunc(page, func(cells string) string {
		m := scenarioCells.FindStringSubmatch(cells)
		return fmt.Sprintf("<!-- %s -->%s | %s |", m[1], scenarioResult(m[1], suiteName.FindAllString(m[2], -1), results), m[2])
	})
	page = figureTable.ReplaceAllStringFunc(page, func(table string) string {
		m := figureTable.FindStringSubmatch(table)
		return m[1] + tableRows(m[3], results[m[2]])
	})
	var table strings.Builder
	table.WriteString("| Suite | Outcome | Commit | Duration | Details |\n|---|---|---|---:|---|\n")
	for _, s := range all {
		table.WriteString(suiteRows(s, results[s.name]))
	}
	return suiteTable.ReplaceAllLiteralString(page, table.String())
}

// suiteRows shows the current runs of a suite, its latest run and its open failures.
func suiteRows(s suite, all runs) (rows string) {
	needed := append(all.finished().current(), all.whole().latest())
	shown := all.where(func(r result) bool { return needed.contains(r) || r.isOpen(suiteFailure) })
	if len(shown) == 0 {
		shown = runs{{}}
	}
	for _, r := range slices.Backward(shown) {
		verdict, duration := r.verdict(), ""
		if r.Outcome == failed {
			verdict = strings.Replace(verdict, string(failed), "**failed**", 1) + "; " + r.fix(suiteFailure)
		}
		if r.Seconds > 0 {
			duration = (time.Duration(r.Seconds) * time.Second).String()
		}
		rows += fmt.Sprintf("| `%s` | %s | %s | %s | %s |\n", s.name, verdict, r.Commit, duration, cellText.Replace(cmp.Or(r.Reason, s.explain(r.Summary))))
	}
	return rows
}

// explain adds to each partial count of a summary what became of the rest.
func (s suite) explain(summary string) string {
	parts := strings.Split(summary, "; ")
	for i, part := range parts {
		if m := partialCount.FindStringSubmatch(part); m != nil && m[1] != m[2] {
			parts[i] += " (the others " + cmp.Or(s.rest, "did not run") + ")"
		}
	}
	return strings.Join(parts, "; ")
}

func (r result) fix(problem string) string {
	if commits := r.Fixes[problem]; len(commits) > 0 {
		return "resolved by " + strings.Join(commits, ", ")
	}
	return "no fix is named"
}

// origin names the commit of a run.
func (r result) origin() string {
	if strings.HasPrefix(r.Excerpt, r.Commit) {
		return "published in " + r.Commit
	}
	return "on " + r.Commit
}

// scenarioResult returns the worst status that a suite gives the scenario, and the evidence.
func scenarioResult(scenario string, names []string, results map[string]runs) string {
	worst, lines := met, []string{""}
	for _, name := range names {
		worst = max(worst, results[name].status(scenario))
		lines = append(lines, evidenceLines(scenario, name, results[name])...)
	}
	lines[0] = worst.String()
	return strings.Join(lines, "<br>")
}

// evidenceLines shows the current runs and the open misses of one suite. A shortened run adds
// nothing to a guarantee that is met, and earlier misses add only their commits to a present miss.
func evidenceLines(scenario, name string, all runs) (lines []string) {
	evidence := all.evidence(scenario)
	current := evidence.current()
	if len(current) == 0 {
		lines = append(lines, fmt.Sprintf("`%s` has no result.", name))
	} else if all.status(scenario) == met {
		current = current[:1]
	}
	var earlier []string
	for _, r := range evidence {
		switch {
		case current.contains(r), r.isOpen(scenario) && !evidence.latest().isOpen(scenario):
			lines = append(lines, runLine(scenario, r))
		case r.isOpen(scenario):
			earlier = append(earlier, r.Commit)
		}
	}
	if len(earlier) > 0 {
		lines = append(lines, fmt.Sprintf("Other misses without a named fix: %s.", strings.Join(earlier, ", ")))
	}
	for _, r := range all.failures() {
		lines = append(lines, fmt.Sprintf("`%s` [failed](#suites) %s.", name, r.origin()))
	}
	return lines
}

func runLine(scenario string, r result) string {
	label := "Full size, " + r.origin()
	if r.Shortened {
		label = "Shortened, " + r.origin()
	}
	if r.misses(scenario) {
		label += " (missed; " + r.fix(scenario) + ")"
	}
	if len(r.Figures[scenario]) == 0 {
		return fmt.Sprintf("%s: `%s` %s.", label, r.Suite, r.Outcome)
	}
	return label + ": " + cellText.Replace(strings.ReplaceAll(strings.Join(r.Figures[scenario], " "), record.Missed+" ", ""))
}

// tableRows returns the rows of record.Row from the latest full-size run, or else from the latest
// run, followed by a caption that names their origin.
func tableRows(table string, all runs) string {
	current := all.measuring(table).current()
	if len(current) == 0 {
		return "\nThis version has not been measured.\n"
	}
	r, size := current[0], "run"
	if r.Shortened {
		size = "shortened run"
	}
	return fmt.Sprintf("| %s |\n\nThese figures are from one %s of `%s` on commit %s, with %d cores.\n", strings.Join(r.Figures[table], " |\n| "), size, r.Command, r.Commit, r.Cores)
}
