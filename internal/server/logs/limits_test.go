package logs

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestFloodsAreLimited(t *testing.T) {
	t.Parallel()
	l, out := open(t, config.Log{Level: "info", Format: "text"})
	now := time.Unix(1e9, 0)
	write := func(times int, level slog.Level, message func(i int) string) (lines int) {
		out.Reset()
		for i := range times {
			if err := l.With("n", i).Handler().Handle(t.Context(), slog.NewRecord(now, level, message(i), 0)); err != nil {
				t.Fatal(err)
			}
		}
		return strings.Count(out.String(), "\n")
	}
	fixed := func(message string) func(int) string { return func(int) string { return message } }
	for _, c := range []struct {
		level   slog.Level
		message string
		want    int
	}{
		{slog.LevelWarn, "rejected a join request", lineBurst},
		{slog.LevelError, "another message", lineBurst},
		{slog.LevelInfo, "refused an ACME request", lineBurst},
		{slog.LevelInfo, "issued a certificate", 500},
		{LevelFatal, "exiting", 500},
	} {
		if got := write(500, c.level, fixed(c.message)); got != c.want {
			t.Errorf("%q: %d lines, want %d", c.message, got, c.want)
		}
	}
	now = now.Add(2 * lineInterval)
	if got := write(10, slog.LevelWarn, fixed("rejected a join request")); got != 2 || strings.Count(out.String(), " suppressed=300\n") != 1 {
		t.Errorf("after two intervals: %s", out)
	}
	if got := write(5000, slog.LevelWarn, func(i int) string { return fmt.Sprint("message ", i) }); got > maxMessages+lineBurst {
		t.Errorf("%d lines with different messages", got)
	}
}
