// Package problem declares what `holdfast status` can report. The labels of the metric
// holdfast_needs and docs/reference/problems.md are derived from these declarations, and the alert
// rules are tested against them.
package problem

import "slices"

// A Problem is one kind of condition that the status reports.
type Problem struct {
	Reason   string // released identifier, on which scripts and alert rules match
	Severity Severity
	Manual   string // section of the manual, such as docs/cluster/alerts.md#no-leader
	Summary  string
}

// Severity says how urgent a problem is. All problems except advice fail `status --check`, and have
// an alert with their severity.
type Severity string

const (
	Critical Severity = "critical"
	Warning  Severity = "warning"
	Advice   Severity = "advice"
)

var declared = new([]Problem) // complete once the package is initialized

func declare(reason string, severity Severity, manual, summary string) Problem {
	*declared = append(*declared, Problem{reason, severity, "docs/" + manual, summary})
	return (*declared)[len(*declared)-1]
}

// All returns the declared problems.
func All() []Problem { return slices.Clone(*declared) }

// Of returns the problem with a reason that another process has reported. If this release does not
// know the reason, the problem has the given severity and no section of the manual.
func Of(reason string, severity Severity) Problem {
	if i := slices.IndexFunc(*declared, func(p Problem) bool { return p.Reason == reason }); i >= 0 {
		return (*declared)[i]
	}
	return Problem{Reason: reason, Severity: severity}
}
