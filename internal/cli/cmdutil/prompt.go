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
func OnTerminal(cmd *cobra.Command) bool { return promptOf(cmd).OnTerminal() }

// ErrDeclined is returned if a change is not confirmed.
var ErrDeclined = errors.New("not confirmed: nothing was changed")

// ErrNoTerminal is the ErrDeclined of a command that has no terminal to ask on.
var ErrNoTerminal = fmt.Errorf("%w, because there is no terminal to ask on", ErrDeclined)

// Confirm asks a question on the command's terminal; see Prompt.Confirm. A command that has been
// given --yes does not call Confirm.
func Confirm(cmd *cobra.Command, question string) error {
	return promptOf(cmd).Confirm(cmd.Context(), question)
}

// Prompt is the one way in which commands ask for confirmation.
type Prompt struct {
	In  io.Reader
	Out io.Writer
}

func promptOf(cmd *cobra.Command) Prompt {
	return Prompt{In: cmd.InOrStdin(), Out: cmd.ErrOrStderr()}
}

// OnTerminal reports whether a user can both see a question and answer it.
func (p Prompt) OnTerminal() bool {
	in, inOK := p.In.(*os.File)
	out, outOK := OutputFile(p.Out)
	return inOK && outOK && IsTerminal(in) && IsTerminal(out)
}

// Confirm asks a question and returns nil only if the user answers yes. Without a terminal, it fails
// and reads nothing, because a script's standard input is not an answer to this question.
func (p Prompt) Confirm(ctx context.Context, question string) error {
	if !p.OnTerminal() {
		fmt.Fprintln(p.Out, question) // The script's log shows what --yes would agree to.
		return WithHint(ErrNoTerminal, "to confirm, repeat the command with --yes")
	}

	fmt.Fprint(p.Out, question+" [y/N] ")
	answer := make(chan string, 1)
	go func() { // As in AskSecret, Ctrl-C does not interrupt the read.
		lines := bufio.NewScanner(p.In)
		lines.Scan()
		answer <- strings.ToLower(strings.TrimSpace(lines.Text()))
	}()

	select {
	case text := <-answer:
		if text == "y" || text == "yes" {
			return nil
		}
	case <-ctx.Done():
		fmt.Fprintln(p.Out)
	}
	return ErrDeclined
}

// IsTerminal reports whether f is a terminal.
func IsTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }
