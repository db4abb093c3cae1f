//go:build !linux

package cmdutil

import "os"

// awaitReader does nothing: on this system the writer cannot ask how much of a pipe is unread.
func awaitReader(*os.File) error { return nil }
