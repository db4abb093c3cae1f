// Package record reports figures to `make verify` and `make search`, which copy them from a test's
// output to their report.
package record

import "fmt"

// Logger is a test, or the testkit.Scope of a program.
type Logger interface {
	Logf(format string, args ...any)
}

// Figure reports a result for a scenario of docs/reference/reliability.md. The text must consist of
// complete sentences on one line.
func Figure(t Logger, scenario, format string, args ...any) {
	t.Logf("figure %s: %s", scenario, fmt.Sprintf(format, args...))
}

// Missed begins the text of a figure that misses its guarantee.
const Missed = "**Missed.**"

// Target is like Figure, for a guarantee whose result depends on the machine. A miss does not fail
// the test, which may share its machine with other work. It fails `make verify` and `make search`,
// which run such tests alone.
func Target(t Logger, scenario string, met bool, format string, args ...any) {
	if !met {
		format = Missed + " " + format
	}
	Figure(t, scenario, format, args...)
}

// Row reports a row of a table in docs/reference/benchmarks.md. The cells are separated by " | ".
func Row(t Logger, table, format string, args ...any) { Figure(t, table, format, args...) }

// Count returns n followed by noun, in the plural unless n is 1.
func Count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}
