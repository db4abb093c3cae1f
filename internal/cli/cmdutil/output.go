package cmdutil

import (
	"fmt"
	"io"
	"os"
	"sync"
)

// checkedOutput wraps the standard output of a command. The first write error is recorded, so that
// the command does not exit with status 0 after a failed write. A checkedOutput is safe for
// concurrent use.
type checkedOutput struct {
	w io.Writer

	mu  sync.Mutex
	err error
}

// NewCheckedOutput returns a writer that forwards to w and records the first write error.
func NewCheckedOutput(w io.Writer) *checkedOutput { return &checkedOutput{w: w} }

// Write implements io.Writer.
func (o *checkedOutput) Write(p []byte) (int, error) {
	n, err := o.w.Write(p)
	if err != nil {
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.err == nil {
			o.err = err
		}
	}
	return n, err
}

// Exit returns the final exit code of a command. If code is 0 but a write failed, Exit prints the
// error and returns 1. In all other cases, Exit returns code unchanged.
func (o *checkedOutput) Exit(code int, stderr io.Writer) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	if code != 0 || o.err == nil {
		return code
	}
	PrintError(stderr, WithHint(
		fmt.Errorf("the output is incomplete: %w", o.err),
		"the command succeeded and its changes are in effect; only its output could not be written",
	))
	return 1
}

// OutputFile returns the file that w writes to; ok is false if w is not a file.
func OutputFile(w io.Writer) (f *os.File, ok bool) {
	switch o := w.(type) {
	case *checkedOutput:
		return OutputFile(o.w)
	case renamingWriter:
		return OutputFile(o.w)
	}
	f, ok = w.(*os.File)
	return f, ok
}
