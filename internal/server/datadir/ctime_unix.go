//go:build unix

package datadir

import (
	"time"

	"golang.org/x/sys/unix"
)

// changeTime returns when a file was last written, moved or touched. Copying cannot preserve that
// time. It is zero if the file does not exist.
func changeTime(path string) time.Time {
	var s unix.Stat_t
	if err := unix.Lstat(path, &s); err != nil {
		return time.Time{}
	}
	return time.Unix(s.Ctim.Unix())
}
