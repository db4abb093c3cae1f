package health

import (
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/shell"
)

// checkMissingEntries reports subjects and grants that were deleted from a file of `holdfast apply`.
// The admin probably believes that their access has ended.
func (m *Monitor) checkMissingEntries(ctx context.Context, a *assessment) {
	missing, err := m.Authority.MissingEntries(ctx)
	a.failed(problem.ApplyFailed, "read the entries of the applied files", err)
	if len(missing) == 0 {
		return
	}

	first := missing[0]
	what := fmt.Sprintf("since %s, %s is missing from %s, but still has access", first.File.Missing.Format(time.RFC3339), first.Entry, first.File.Name)
	if more := len(missing) - 1; more > 0 {
		what += fmt.Sprintf(" (and %d more)", more)
	}
	a.Report(problem.ApplyFailed, what, "to remove it, declare it with `absent: true`, and apply the file\n"+
		"to keep it in another file or in none, run `holdfast apply --forget "+shell.Quote(first.Entry)+"`")
}
