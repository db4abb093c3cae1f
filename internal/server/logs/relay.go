package logs

import (
	"bytes"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"
)

const (
	stallTime  = 250 * time.Millisecond // well below the default election timeout
	closeTime  = 2 * time.Second
	maxBacklog = 1 << 20 // bytes
)

// A sink writes one line to an output. A line that cannot be written is lost.
type sink func(level slog.Level, line []byte)

func sinkOf(w io.Writer) sink {
	return func(_ slog.Level, line []byte) { _, _ = w.Write(line) }
}

// hasReader reports whether w is a pipe, a socket or a terminal, whose reader can stop.
func hasReader(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err != nil || !info.Mode().IsRegular()
}

// relay keeps a stopped reader from blocking the process. Callers normally wait for their lines, so
// that a crash loses none. After a stall, callers no longer wait until the reader has caught up, and
// the lines that exceed the backlog are replaced by their count.
type relay struct {
	out    sink
	format func(slog.Record) []byte // formats the count

	mu      sync.Mutex
	backlog []*entry // the first entry is being written
	size    int
	stalled bool
}

type entry struct {
	level   slog.Level
	line    []byte
	dropped int // the number of lines that were dropped after this line
	done    chan struct{}
}

// send is a sink. It keeps line.
func (r *relay) send(level slog.Level, line []byte) {
	e := &entry{level: level, line: line, done: make(chan struct{})}
	if r.add(e) && !e.await(stallTime) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.stalled = len(r.backlog) > 0
	}
}

// add queues or drops e, and reports whether the caller should wait for e.
func (r *relay) add(e *entry) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.size >= maxBacklog && e.level < LevelFatal {
		r.backlog[len(r.backlog)-1].dropped++
		return false
	}
	r.backlog, r.size = append(r.backlog, e), r.size+len(e.line)
	if len(r.backlog) == 1 {
		go func() {
			for next := e; next != nil; next = r.advance() {
				r.out(next.level, next.line)
			}
		}()
	}
	return !r.stalled
}

// advance completes the first entry, and returns the next entry to write, or nil.
func (r *relay) advance() *entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.backlog[0]
	r.size -= len(e.line)
	if e.dropped > 0 {
		count := slog.NewRecord(time.Now(), slog.LevelWarn, "dropped log lines, because the output was not being read", 0)
		count.AddAttrs(slog.Int("lines", e.dropped))
		e.level, e.line, e.dropped = count.Level, r.format(count), 0
		r.size += len(e.line)
		return e
	}
	close(e.done)
	r.backlog[0] = nil
	if r.backlog = r.backlog[1:]; len(r.backlog) > 0 {
		return r.backlog[0]
	}
	r.stalled = false
	return nil
}

func (e *entry) await(limit time.Duration) bool {
	select {
	case <-e.done:
		return true
	case <-time.After(limit):
		return false
	}
}

// flush gives the reader a last chance, and reports whether the backlog has been written.
func (r *relay) flush() bool {
	var last *entry
	r.mu.Lock()
	if n := len(r.backlog); n > 0 {
		last = r.backlog[n-1]
	}
	r.mu.Unlock()
	return last == nil || last.await(closeTime)
}

// Write implements io.Writer for one line.
func (r *relay) Write(line []byte) (int, error) {
	r.send(slog.LevelInfo, bytes.Clone(line))
	return len(line), nil
}

// NewText returns a logger in slog's text format that a stopped reader of w cannot block.
func NewText(w io.Writer) *slog.Logger {
	if hasReader(w) {
		w = &relay{out: sinkOf(w), format: func(r slog.Record) []byte {
			head := []slog.Attr{slog.Time(slog.TimeKey, r.Time), slog.Any(slog.LevelKey, r.Level), slog.String(slog.MessageKey, r.Message)}
			return append(appendPairs(nil, "", append(head, attrsOf(r)...))[1:], '\n')
		}}
	}
	return slog.New(slog.NewTextHandler(w, nil))
}
