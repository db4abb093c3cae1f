//go:build unix

package certagent

import (
	"os/exec"
	"syscall"
)

// useProcessGroup runs a command in its own process group, so that canceling it also kills its
// children.
func useProcessGroup(c *exec.Cmd) {
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
}
