package testkit

import (
	"strings"
	"sync"
)

// Log is a log buffer that is safe for concurrent use.
type Log struct {
	mu sync.Mutex
	b  strings.Builder
}

// NewLog returns a log whose end is printed if t fails.
func NewLog(t TB, name string) *Log {
	l := new(Log)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the log of %s ends with:\n%s", name, l.Tail())
		}
	})
	return l
}

// Write implements io.Writer.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// String returns everything written so far.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// Contains reports whether text has been written.
func (l *Log) Contains(text string) bool { return strings.Contains(l.String(), text) }

// Await waits until text has been written.
func (l *Log) Await(t TB, text string) {
	t.Helper()
	Until(t, "the log contains "+text, func() bool { return l.Contains(text) })
}

// Tail returns the last lines of the log or, after a crash, the lines around its cause. It shortens
// long lines, and omits the reports of slow requests.
func (l *Log) Tail() string {
	const maxLines, maxWidth = 40, 500
	var lines []string
	end := -1
	for line := range strings.Lines(l.String()) {
		if end < 0 && (strings.HasPrefix(line, "panic: ") || strings.HasPrefix(line, "fatal error: ")) {
			end = len(lines) + maxLines*3/4
		}
		if len(lines) != end && !strings.Contains(line, `"request stats"`) {
			lines = append(lines, strings.TrimRight(line[:min(len(line), maxWidth)], "\n"))
		}
	}
	return strings.Join(lines[max(0, len(lines)-maxLines):], "\n")
}
