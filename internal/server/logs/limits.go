package logs

import (
	"log/slog"
	"strings"
	"sync"
	"time"
)

// Each message has a burst of lines, and then gains one line per lineInterval.
const (
	lineBurst    = 200
	lineInterval = time.Second
	maxMessages  = 1024 // further messages share the budget of their call site
)

// limits keeps clients from filling the disk through the log. It applies to warnings, errors and
// messages that begin with "refused ". Lines that record completed work are never suppressed.
type limits struct {
	mu      sync.Mutex
	budgets map[limitKey]*budget
}

type limitKey struct {
	caller  uintptr
	message string
}

type budget struct {
	fullAt     time.Time // when the whole burst is available again
	suppressed int
}

// admit reports whether to write r, and how many lines with its message were suppressed since the
// last such line.
func (l *limits) admit(r *slog.Record) (suppressed int, ok bool) {
	if r.Level >= LevelFatal || r.Level < slog.LevelWarn && !strings.HasPrefix(r.Message, "refused ") {
		return 0, true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	key := limitKey{r.PC, r.Message}
	if l.budgets[key] == nil && len(l.budgets) >= maxMessages {
		key.message = ""
	}
	b := l.budgets[key]
	if b == nil {
		b = new(budget)
		l.budgets[key] = b
	}
	if b.fullAt.Before(r.Time) {
		b.fullAt = r.Time
	}
	if b.fullAt.Sub(r.Time) > (lineBurst-1)*lineInterval {
		b.suppressed++
		return 0, false
	}
	suppressed, b.suppressed, b.fullAt = b.suppressed, 0, b.fullAt.Add(lineInterval)
	return suppressed, true
}
