package cmdutil

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// hintedError is an error with a hint.
type hintedError struct {
	error
	hint string
}

func (h *hintedError) Unwrap() error { return h.error }

// WithHint returns err with a hint that tells the user what to do about it.
func WithHint(err error, hint string) error { return &hintedError{err, hint} }

// ExitCode is an error that only sets the exit code. A command returns an ExitCode after printing
// its own messages.
type ExitCode int

// Error implements the error interface.
func (c ExitCode) Error() string { return fmt.Sprintf("exit code %d", int(c)) }

// ErrUsage matches, with errors.Is, every error about invalid flags or arguments.
var ErrUsage = errors.New("wrong usage")

// usageError marks an error as one about flags and arguments, without changing its text.
type usageError struct{ error }

func (usageError) Is(target error) bool { return target == ErrUsage }

// UsageError marks err as an error about flags or arguments. A command that returns a usage error
// exits with code 2.
func UsageError(err error) error { return usageError{err} }

// PrintError prints an error and its hint.
func PrintError(w io.Writer, err error) {
	fmt.Fprintf(w, "error: %v\n", err)
	if hint := HintOf(err); hint != "" {
		fmt.Fprintf(w, "hint: %s\n", hint)
	}
	text := err.Error() + HintOf(err)
	if space := userfile.NoBreakSpace(text); space != "" && !strings.Contains(text, space) {
		fmt.Fprintf(w, "hint: the input contains %s\n", space)
	}
}

// HintOf returns the hint of an error, or "" if it has none.
func HintOf(err error) string {
	var f *fault.Error
	var h *hintedError
	switch {
	case errors.Is(err, syscall.EMFILE): // any step can meet the limit, and its own hint would mislead
		return "raise the limit on open files (LimitNOFILE, or ulimit -n)"
	case errors.As(err, &f) && f.Hint != "":
		return f.Hint
	case errors.As(err, &h):
		return h.hint
	}
	return ""
}
