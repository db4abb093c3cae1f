package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// ErrInterrupted is returned if a signal interrupts a command.
var ErrInterrupted = errors.New("interrupted")

// MakePrivate prepares w for a secret. The shell creates the file of a redirection with the user's
// umask, which usually lets every user of the host read it.
func MakePrivate(w io.Writer) error {
	f, ok := OutputFile(w)
	if !ok {
		return nil
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	const othersBits = 0o077
	if !info.Mode().IsRegular() || info.Mode()&othersBits == 0 {
		return nil
	}

	if err := f.Chmod(info.Mode() &^ othersBits); err != nil {
		// For example, the command runs under sudo -u, and the file belongs to the calling user.
		return fmt.Errorf("other users can read the output file, and it cannot be made private (%w); run `chmod 600` on it first", errors.Unwrap(err))
	}
	return nil
}

// WriteSecret makes w private, and delivers text to it.
func WriteSecret(ctx context.Context, w io.Writer, text string) error {
	if err := MakePrivate(w); err != nil {
		return err
	}
	return deliver(ctx, w, text)
}

// deliver writes text that cannot be shown again. It returns an error if a regular file cannot be
// synced, or if a pipe is closed before the text is read.
func deliver(ctx context.Context, w io.Writer, text string) error {
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	// Without a handler, SIGPIPE would kill the process before it can report what it changed.
	broken := make(chan os.Signal, 1)
	signal.Notify(broken, syscall.SIGPIPE)
	defer signal.Stop(broken)
	done := make(chan error, 1)
	go func() { // a write to a full pipe or a stopped terminal ignores ctx
		_, err := io.WriteString(w, text)
		if f, ok := OutputFile(w); ok && err == nil {
			err = flush(f)
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ErrInterrupted
	}
}

// flush waits until the bytes that were written to f have left the kernel's buffers.
func flush(f *os.File) error {
	info, err := f.Stat()
	switch {
	case err != nil:
		return err
	case info.Mode().IsRegular():
		return f.Sync()
	case info.Mode()&fs.ModeNamedPipe != 0:
		return awaitReader(f)
	}
	return nil
}

// IsNullDevice reports whether w is the null device. The Go runtime also opens that device in place
// of a closed standard output.
func IsNullDevice(w io.Writer) bool {
	f, ok := OutputFile(w)
	if !ok {
		return false
	}
	info, err := f.Stat()
	null, nullErr := os.Stat(os.DevNull)
	return err == nil && nullErr == nil && os.SameFile(info, null)
}

// IsRelay reports whether w is a file, but not a regular file. A program behind a pipe or a terminal,
// such as kubectl or ssh, can read a secret and then fail to store it, which the writer cannot observe.
func IsRelay(w io.Writer) bool {
	f, ok := OutputFile(w)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err != nil || !info.Mode().IsRegular()
}

// ConfirmAdvice says how an admin returns a printed secret to the given command.
func ConfirmAdvice(command string) string {
	return "pass the saved copy to `holdfast " + command + " --confirm - < FILE` (with `kubectl exec`, add -i)"
}

// ReadConfirmed returns the secret in the file of --confirm, which has the output of an earlier run:
// the secret itself, the JSON form of a recovery code, or a patch with one key.
func ReadConfirmed(cmd *cobra.Command, file string) (string, error) {
	data, err := ReadText(cmd.InOrStdin(), file, userfile.MaxSecret)
	if err != nil {
		return "", err
	}
	text := userfile.Trim(string(data))
	if text == "" {
		return "", WithHint(errors.New("the input of --confirm is empty; nothing was changed"),
			"with `kubectl exec`, add -i. If the saved file is empty, repeat the rotation")
	}
	var printed struct {
		Code string            `json:"code"`
		Data map[string][]byte `json:"data"`
	}
	if _, err := userfile.DecodeJSON(data, &printed); err != nil || len(printed.Data) > 1 {
		return text, nil // the caller rejects what is not its secret
	}
	for _, value := range printed.Data {
		return userfile.Trim(string(value)), nil
	}
	return printed.Code, nil
}

// PrintCredential prints a new credential, such as a token, with WriteSecret. Unlike a recovery
// code, a credential does not replace anything, so the credential can safely be created before it
// is printed. The what parameter describes the credential in error messages.
func PrintCredential(ctx context.Context, w io.Writer, what, text string) error {
	if err := WriteSecret(ctx, w, text); err != nil {
		return WithHint(
			fmt.Errorf("the %s was created, but could not be written: %w", what, err),
			"the secret cannot be shown again; fix the output destination and run the command again to create a new secret",
		)
	}
	return nil
}
