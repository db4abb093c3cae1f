package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// TestPromptInterrupted: Ctrl-C ends a prompt, and the terminal shows again what is typed.
func TestPromptInterrupted(t *testing.T) {
	t.Parallel()
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	fd := int(terminal.Fd())
	echoes := func() bool {
		s, err := unix.IoctlGetTermios(fd, unix.TCGETS)
		return err == nil && s.Lflag&unix.ECHO != 0
	}
	ctx, interrupt := context.WithCancel(t.Context())
	go func() {
		for echoes() && ctx.Err() == nil {
			runtime.Gosched()
		}
		interrupt()
	}()
	if _, err := AskSecret(ctx, terminal, io.Discard, "password"); !errors.Is(err, errPromptInterrupted) || !echoes() {
		t.Errorf("%v, echo %t", err, echoes())
	}
}

// TestConfirmReplacement: on a terminal, a recovery code is replaced only after a yes.
func TestConfirmReplacement(t *testing.T) {
	t.Parallel()
	for typed, want := range map[string]error{"y\n": nil, " YES\n": nil, "\n": ErrDeclined, "no\n": ErrDeclined, "\x04": ErrDeclined} {
		keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
		if err != nil {
			t.Skip(err)
		}
		defer keyboard.Close()
		fd := int(keyboard.Fd())
		n, err := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
		if err := errors.Join(err, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)); err != nil {
			t.Fatal(err)
		}
		terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
		if err != nil {
			t.Skip(err)
		}
		defer terminal.Close()
		m := &codeMember{inForce: "previous", applies: true}
		c := m.change(io.Discard)
		c.yes = false
		c.cmd.SetIn(terminal)
		c.cmd.SetErr(terminal)
		c.cmd.SetContext(t.Context())
		if _, err := keyboard.WriteString(typed); err != nil {
			t.Fatal(err)
		}
		if err := c.Run(t.Context()); !errors.Is(err, want) || (m.inForce == "previous") != (want != nil) {
			t.Errorf("%q: %v; in force: %s", typed, err, m.inForce)
		}
	}
}
