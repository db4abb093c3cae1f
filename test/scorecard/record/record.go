// Package record reports the figures of docs/reference/reliability.md, and selects the size of the
// scorecard's samples.
package record

import (
	"fmt"
	"os"
)

// Full reports whether SCORECARD=full asks for large samples.
func Full() bool { return os.Getenv("SCORECARD") == "full" }

// Pick returns short or full, according to Full.
func Pick[T any](short, full T) T {
	if Full() {
		return full
	}
	return short
}

// Logger is a test, or the testkit.Scope of a program.
type Logger interface {
	Logf(format string, args ...any)
}

// Figure reports a result for a scenario of docs/reference/reliability.md. `make verify` copies the
// text from the log to that page, so it must consist of complete sentences on one line.
func Figure(t Logger, scenario, format string, args ...any) {
	t.Logf("figure %s: %s", scenario, fmt.Sprintf(format, args...))
}

// Missed begins the text of a figure that misses its guarantee.
const Missed = "**Missed.**"

// Target is like Figure, for a guarantee whose result depends on the machine. A miss does not fail
// the test, but `make verify` shows it until a contributor names its fix.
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
