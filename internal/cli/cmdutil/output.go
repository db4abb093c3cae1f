package cmdutil

import (
	"fmt"
	"io"
	"os"
	"sync"
)

// checkedOutput is the standard output of a command. It remembers the first write that failed, so
// that the command cannot exit with 0. Safe for concurrent use.
type checkedOutput struct {
	w io.Writer

	mu  sync.Mutex
	err error
}

// NewCheckedOutput returns a CheckedOutput that writes to w.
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

// Exit returns the exit code of a command that would exit with code.
func (o *checkedOutput) Exit(code int, stderr io.Writer) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	if code != 0 || o.err == nil {
		return code
	}
	PrintError(stderr, WithHint(
		fmt.Errorf("the output is incomplete: %w", o.err),
		"only writing the output failed; changes that the command made are in effect",
	))
	return 1
}

// OutputFile returns the file that w writes to; ok is false if w is not a file.
func OutputFile(w io.Writer) (f *os.File, ok bool) {
	if o, checked := w.(*checkedOutput); checked {
		w = o.w
	}
	f, ok = w.(*os.File)
	return f, ok
}
