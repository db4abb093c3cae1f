//go:build unix

package atomicfile

import (
	"io/fs"
	"syscall"
)

// Owner returns the user and group of a file, if it has numeric ones.
func Owner(info fs.FileInfo) (uid, gid int, ok bool) {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, false
	}
	return int(s.Uid), int(s.Gid), true
}
