package main

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"time"
)

var (
	// scenarioCells matches the last two cells of a row: the result, which begins with the name of
	// the scenario in a comment, and the suites that test it.
	scenarioCells = regexp.MustCompile("(?m)<!-- ([a-z-]+) -->.*\\| (`.*`) \\|$")
	suiteName     = regexp.MustCompile(`[a-z0-9-]+`)
	suiteTable    = regexp.MustCompile(`(?m)^\| Suite \|.*\n(\|.*\n)*`)
	// figureTable matches a comment with the names of a suite and of a table, the table's header, its
	// rows and its caption.
	figureTable = regexp.MustCompile(`(?m)^(<!-- verify: ([a-z-]+) ([a-z-]+) -->\n\n\|.*\n\|.*\n)(?:\|.*\n)*\n.*\n`)
	cellText    = strings.NewReplacer("|", `\|`, "<", "&lt;")
)

// render replaces the generated parts of a page.
func render(page string, all []suite, results map[string]result) string {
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
		r, duration := results[s.name], ""
		if r.Seconds > 0 {
			duration = (time.Duration(r.Seconds) * time.Second).String()
		}
		fmt.Fprintf(&table, "| `%s` | %s | %s | %s | %s |\n", s.name, r.verdict(), r.Commit, duration, cellText.Replace(cmp.Or(r.Reason, r.Summary)))
	}
	return suiteTable.ReplaceAllLiteralString(page, table.String())
}

// scenarioResult shows figures only from suites that have passed.
func scenarioResult(scenario string, names []string, results map[string]result) string {
	var lines []string
	for _, name := range names {
		r := results[name]
		if r.Outcome != passed || len(r.Figures[scenario]) == 0 {
			lines = append(lines, fmt.Sprintf("`%s`: %s.", name, r.verdict()))
			continue
		}
		for _, figure := range r.Figures[scenario] {
			lines = append(lines, cellText.Replace(figure))
		}
		if r.Shortened {
			lines[len(lines)-1] += " (Shortened run.)"
		}
	}
	return strings.Join(lines, "<br>")
}

// tableRows returns the rows of record.Row, followed by a caption that names their origin.
func tableRows(table string, r result) string {
	if r.Outcome != passed || len(r.Figures[table]) == 0 {
		return "\nThis version has not been measured.\n"
	}
	return fmt.Sprintf("| %s |\n\nThese figures are from one run of `%s` on commit %s, with %d cores.\n", strings.Join(r.Figures[table], " |\n| "), r.Command, r.Commit, r.Cores)
}
