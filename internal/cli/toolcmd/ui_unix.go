//go:build unix

package toolcmd

import (
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// detach keeps Ctrl-C in this terminal from closing the browser that cmd starts.
func detach(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} }

// inForeground reports whether this process may read from a terminal. If the process moves to the
// background later, a read fails instead of stopping the process.
func inForeground(terminal *os.File) bool {
	signal.Ignore(syscall.SIGTTIN)
	group, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	return err == nil && group == syscall.Getpgrp()
}
