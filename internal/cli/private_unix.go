//go:build unix

package cli

import "syscall"

// setPrivateUmask makes new files and directories of this process accessible only to its user.
func setPrivateUmask() { syscall.Umask(0o077) }
