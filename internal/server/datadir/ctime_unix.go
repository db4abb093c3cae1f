//go:build unix

package datadir

import (
	"time"

	"golang.org/x/sys/unix"
)

// changeTime returns the time at which a file was last written, moved or touched (its ctime), or
// zero if it does not exist. Copying a file does not preserve its ctime.
func changeTime(path string) time.Time {
	var s unix.Stat_t
	if err := unix.Lstat(path, &s); err != nil {
		return time.Time{}
	}
	return time.Unix(s.Ctim.Unix())
}
