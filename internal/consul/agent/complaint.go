package agent

import (
	"log/slog"

	"holdfast.dev/holdfast/internal/base/fault"
)

// complaint logs the failures of a recurring task, suppressing repeats of the same error. It also
// logs when the task recovers.
type complaint struct {
	cause string // last error logged; empty if none
}

// say logs the result of an attempt. Recovery is logged only if full is set, because a partial
// attempt may succeed merely by having nothing to do.
func (c *complaint) say(log *slog.Logger, err error, whole bool, failing, over string) {
	switch {
	case err == nil && whole && c.cause != "":
		log.Info(over)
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
