package cmdutil

import (
	"fmt"
	"io"
	"time"
)

// Progress shows how many bytes were transferred: on a terminal continuously, otherwise every 5 seconds.
type Progress struct {
	w           io.Writer
	verb        string
	Unit        string // what is counted, if not bytes
	terminal    bool
	Count       int64
	begun       time.Time
	said        time.Time
	done, total int  // files, if they are counted too
	open        bool // the line on the terminal is not finished
}

// NewProgress returns a Progress that writes to w. verb describes the work, such as "read".
func NewProgress(w io.Writer, verb string) *Progress {
	f, ok := OutputFile(w)
	now := time.Now()
	return &Progress{w: w, verb: verb, terminal: ok && IsTerminal(f), begun: now, said: now}
}

// Add counts n bytes and prints the progress if it is time to.
func (p *Progress) Add(n int64) {
	p.Count += n
	pause := 5 * time.Second
	if p.terminal {
		pause = 200 * time.Millisecond
	}
	now := time.Now()
	if now.Sub(p.said) < pause {
		return
	}
	p.said = now
	amount := FormatSize
	if p.Unit != "" {
		amount = func(n int64) string { return fmt.Sprint(n, " ", p.Unit) }
	}
	line := fmt.Sprintf("%s %s, %s a second", p.verb, amount(p.Count), amount(int64(float64(p.Count)/now.Sub(p.begun).Seconds())))
	if p.total > 0 {
		line += fmt.Sprintf(", file %d of %d", p.done, p.total)
	}
	if p.terminal {
		fmt.Fprintf(p.w, "\r%-60s", line)
		p.open = true
		return
	}
	fmt.Fprintln(p.w, line)
}

// Files notes how many files of how many have been transferred.
func (p *Progress) Files(done, total int) { p.done, p.total = done, total }

// Note prints a line of its own between the progress.
func (p *Progress) Note(text string) {
	p.End()
	fmt.Fprintln(p.w, text)
}

// Write implements io.Writer.
func (p *Progress) Write(b []byte) (int, error) {
	p.Add(int64(len(b)))
	return len(b), nil
}

// End finishes the line that is overwritten.
func (p *Progress) End() {
	if p.open {
		fmt.Fprintln(p.w)
		p.open = false
	}
}
