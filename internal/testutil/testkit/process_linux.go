package testkit

import "syscall"

// childAttributes gives a child its own process group. Tests pause members with SIGSTOP, and when
// the shell of a background job exits, the kernel sends SIGHUP to a group with a stopped process.
// Pdeathsig replaces Ctrl-C, which no longer reaches the child.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// commandAttributes ends a command that still runs when the test binary times out.
func commandAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}

func killGroup(leader int) {
	_ = syscall.Kill(-leader, syscall.SIGKILL) // it fails if the process leads no group
}
