package agent

import (
	"log/slog"

	"holdfast.dev/holdfast/internal/base/fault"
)

// complaint logs the failures of a repeated task: each different cause once, and the recovery.
type complaint struct {
	cause string // the last logged cause; empty: none
}

// say handles the result of an attempt. The recovery is logged only if whole is set: an attempt at a part of the task may succeed because
// there was nothing to do.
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
