package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/record"
)

var (
	// scenarioCells matches the last two cells of a row: the result, which begins with the name of
	// the scenario in a comment, and the suites that test it.
	scenarioCells = regexp.MustCompile("(?m)<!-- ([a-z-]+) -->.*\\| (`.*`) \\|$")
	suiteName     = regexp.MustCompile(`[a-z0-9-]+`)
	coverageLine  = regexp.MustCompile(`(?m)^<!-- verify: coverage -->\n\n.*\n`)
	// figureTable matches a comment with the names of a suite and of a table, the table's header, its
	// rows and its caption.
	figureTable = regexp.MustCompile(`(?m)^(<!-- verify: ([a-z-]+) ([a-z-]+) -->\n\n\|.*\n\|.*\n)(?:\|.*\n)*\n.*\n`)
	cellText    = strings.NewReplacer("|", `\|`, "<", "&lt;")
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
	return coverageLine.ReplaceAllLiteralString(page, "<!-- verify: coverage -->\n\n"+coverage(all, results)+"\n")
}

// coverage says what ran on the source that was tested last, and names the suites whose problems
// lack a named fix or a later run.
func coverage(all []suite, results map[string]runs) string {
	var newest result
	for _, s := range all {
		if r := results[s.name].whole().latest(); r.Started.After(newest.Started) {
			newest = r
		}
	}
	if newest.Outcome == "" {
		return "No suite has run."
	}
	full, shortened, bad := 0, 0, 0
	var open []string
	for _, s := range all {
		own := results[s.name].finished().where(func(r result) bool { return r.Digest == newest.Digest })
		switch {
		case len(own) == 0:
		case len(own.latest().problems()) > 0:
			bad++
		case slices.ContainsFunc(own, func(r result) bool { return !r.Shortened && len(r.problems()) == 0 }):
			full++
		default:
			shortened++
		}
		if results[s.name].open() > 0 || len(results[s.name].failures()) > 0 {
			open = append(open, "`"+s.name+"`")
		}
	}
	text := fmt.Sprintf("Of the %d suites, on the source of commit %s, %d passed at full size, %d passed in a shortened form, %d failed or missed a guarantee, and %d did not run.",
		len(all), newest.Commit, full, shortened, bad, len(all)-full-shortened-bad)
	if open != nil {
		text += " These suites have a failure or a miss that is not resolved: " + strings.Join(open, ", ") + "."
	}
	return text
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
			lines = append(lines, runLine(scenario, r, all))
		case r.isOpen(scenario):
			earlier = append(earlier, r.Commit)
		}
	}
	if len(earlier) > 0 {
		lines = append(lines, fmt.Sprintf("Other misses without a named fix: %s.", strings.Join(earlier, ", ")))
	}
	for _, r := range all.failures() {
		lines = append(lines, fmt.Sprintf("`%s` failed %s; %s.", name, r.origin(), r.fix(suiteFailure)))
	}
	return lines
}

// runLine returns the figures of r. It names the run, unless r is the suite's latest full-size run
// and has met the guarantee.
func runLine(scenario string, r result, all runs) string {
	figures := cmp.Or(strings.Join(r.Figures[scenario], " "), fmt.Sprintf("`%s` %s: %s.", r.Suite, r.Outcome, r.Summary))
	figures = cellText.Replace(strings.ReplaceAll(figures, record.Missed+" ", ""))
	if !r.Shortened && !r.misses(scenario) && all.finished().current().contains(r) {
		return figures
	}
	label := "Full size, " + r.origin()
	if r.Shortened {
		label = "Shortened, " + r.origin()
	}
	if r.misses(scenario) {
		label += " (missed; " + r.fix(scenario) + ")"
	}
	return label + ": " + figures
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
