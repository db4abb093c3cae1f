//go:build unix

package cli

import "syscall"

// keepPrivate makes new files and directories of this process accessible only to its user.
func keepPrivate() { syscall.Umask(0o077) }
