package cmdutil

import (
	"fmt"
	"io"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// Progress reports the number of bytes transferred. The report is updated continuously on a
// terminal, and is printed every 5 seconds on other outputs.
type Progress struct {
	w           io.Writer
	verb        string
	Unit        string // unit of Count; empty for bytes
	terminal    bool
	Count       int64
	started     time.Time
	lastPrinted time.Time
	done, total int  // number of files, if files are counted
	lineOpen    bool // the terminal line has no newline yet
}

// NewProgress returns a Progress that writes to w. verb describes the work, such as "read".
func NewProgress(w io.Writer, verb string) *Progress {
	f, ok := OutputFile(w)
	now := time.Now()
	return &Progress{w: w, verb: verb, terminal: ok && IsTerminal(f), started: now, lastPrinted: now}
}

// Add adds n to the count, and prints the progress if the update interval has passed.
func (p *Progress) Add(n int64) {
	p.Count += n
	pause := 5 * time.Second
	if p.terminal {
		pause = 200 * time.Millisecond
	}
	now := time.Now()
	if now.Sub(p.lastPrinted) < pause {
		return
	}
	p.lastPrinted = now
	amount := userfile.RoundedSize
	if p.Unit != "" {
		amount = func(n int64) string { return fmt.Sprint(n, " ", p.Unit) }
	}
	line := fmt.Sprintf("%s %s, %s per second", p.verb, amount(p.Count), amount(int64(float64(p.Count)/now.Sub(p.started).Seconds())))
	if p.total > 0 {
		line += fmt.Sprintf(", file %d of %d", p.done, p.total)
	}
	if p.terminal {
		fmt.Fprintf(p.w, "\r%-60s", line)
		p.lineOpen = true
		return
	}
	fmt.Fprintln(p.w, line)
}

// Files records that done out of total files have been transferred.
func (p *Progress) Files(done, total int) { p.done, p.total = done, total }

// Note prints text on its own line between progress updates.
func (p *Progress) Note(text string) {
	p.End()
	fmt.Fprintln(p.w, text)
}

// Write implements io.Writer.
func (p *Progress) Write(b []byte) (int, error) {
	p.Add(int64(len(b)))
	return len(b), nil
}

// End terminates the progress line on a terminal.
func (p *Progress) End() {
	if p.lineOpen {
		fmt.Fprintln(p.w)
		p.lineOpen = false
	}
}
