package agent

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
)

// serfLog converts the log lines of serf and memberlist to slog records. The lines contain
// addresses, member names and event names, but never keys or payloads. memberlist does not wait for
// its goroutines at shutdown, so lines written after shutdown are dropped.
type serfLog struct {
	log *slog.Logger
	off atomic.Bool
}

// Write logs one line of the form "date time [LEVEL] text".
func (s *serfLog) Write(line []byte) (int, error) {
	if s.off.Load() {
		return len(line), nil
	}
	text := strings.TrimSpace(string(line))
	level := slog.LevelInfo
	if _, rest, ok := strings.Cut(text, "["); ok {
		if name, after, ok := strings.Cut(rest, "]"); ok {
			switch name {
			case "DEBUG", "TRACE":
				level, text = slog.LevelDebug, after
			case "INFO":
				level, text = slog.LevelInfo, after
			case "WARN":
				level, text = slog.LevelWarn, after
			case "ERR", "ERROR":
				level, text = slog.LevelError, after
			}
		}
	}
	s.log.Log(context.Background(), level, "gossip: "+strings.TrimSpace(text))
	return len(line), nil
}
