//go:build !linux

package cmdutil

import "os"

// awaitReader does nothing, because on this platform a writer cannot query the number of unread
// bytes in a pipe.
func awaitReader(*os.File) error { return nil }
