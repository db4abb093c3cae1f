//go:build unix

package toolcmd

import (
	"os/exec"
	"os/signal"
	"syscall"
)

// detach keeps Ctrl-C in this terminal from closing the browser that cmd starts.
func detach(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} }

// failBackgroundReads makes a read from the terminal fail while this process is in the background.
// By default, such a read stops the process.
func failBackgroundReads() { signal.Ignore(syscall.SIGTTIN) }
