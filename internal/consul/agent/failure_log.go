package agent

import (
	"log/slog"

	"holdfast.dev/holdfast/internal/base/fault"
)

// failureLog logs the failures of a recurring task, suppressing repeats of the same error. It also
// logs when the task recovers.
type failureLog struct {
	cause string // last error logged; empty if none
}

// report logs the result of an attempt. Recovery is logged only if full is set, because a partial
// attempt may succeed merely by having nothing to do.
func (c *failureLog) report(log *slog.Logger, err error, full bool, failing, recovered string) {
	switch {
	case err == nil && full && c.cause != "":
		log.Info(recovered)
		c.cause = ""
	case err != nil && err.Error() != c.cause:
		args := []any{"error", err}
		if f := fault.From(err); f.Hint != "" {
			args = append(args, "hint", f.Hint)
		}
		log.Warn(failing, args...)
		c.cause = err.Error()
	}
}
