package logs

import (
	"context"
	"errors"
	"log/slog"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Fatal logs the error that makes the process exit, with its hint. A record is one line, so the choices
// that the hint lists also get a record each.
func Fatal(ctx context.Context, log *slog.Logger, message string, err error) {
	attrs := []slog.Attr{slog.Any("error", err)}
	if f, ok := errors.AsType[*fault.Error](err); ok && f.Hint != "" {
		attrs = append(attrs, slog.String("hint", f.Hint))
		for _, choice := range strings.Split(f.Hint, "\n  - ")[1:] {
			log.LogAttrs(ctx, LevelFatal, "choice: "+choice)
		}
	}
	log.LogAttrs(ctx, LevelFatal, message, attrs...)
}
