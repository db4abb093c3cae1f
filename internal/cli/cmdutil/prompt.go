package cmdutil

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
)

var errPromptInterrupted = errors.New("interrupted at the prompt")

// AskSecret reads a line from a terminal without echoing it. Ctrl-C cancels ctx but does not
// interrupt the read. On cancellation, the reading goroutine is abandoned, because the process is
// about to exit.
func AskSecret(ctx context.Context, terminal *os.File, w io.Writer, prompt string) ([]byte, error) {
	fd := int(terminal.Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, errPromptInterrupted
	}
	fmt.Fprint(w, prompt+": ")
	defer fmt.Fprintln(w)
	var text []byte
	done := make(chan error, 1)
	go func() {
		var err error
		text, err = term.ReadPassword(fd)
		runtime.KeepAlive(terminal)
		done <- err
	}()
	select {
	case err := <-done:
		return text, err
	case <-ctx.Done():
		return nil, errors.Join(errPromptInterrupted, term.Restore(fd, before))
	}
}

// OnTerminal reports whether the command can prompt the user.
func OnTerminal(cmd *cobra.Command) bool {
	in, inOK := cmd.InOrStdin().(*os.File)
	out, outOK := OutputFile(cmd.ErrOrStderr())
	return inOK && outOK && IsTerminal(in) && IsTerminal(out)
}

// ErrDeclined is returned if the user answers a confirmation with no.
var ErrDeclined = errors.New("not confirmed: nothing was changed")

// Confirm asks a question on the terminal and returns an error unless the answer is yes. If no
// terminal is available, Confirm returns nil without prompting.
func Confirm(cmd *cobra.Command, question string) error {
	if !OnTerminal(cmd) {
		return nil
	}
	fmt.Fprint(cmd.ErrOrStderr(), question+" [y/N] ")
	answer := make(chan string, 1)
	go func() { // as in AskSecret, Ctrl-C does not interrupt the read
		lines := bufio.NewScanner(cmd.InOrStdin())
		lines.Scan()
		answer <- strings.ToLower(strings.TrimSpace(lines.Text()))
	}()
	select {
	case text := <-answer:
		if text == "y" || text == "yes" {
			return nil
		}
	case <-cmd.Context().Done():
		fmt.Fprintln(cmd.ErrOrStderr())
	}
	return ErrDeclined
}

// IsTerminal reports whether f is a terminal.
func IsTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }
