//go:build unix

package cmdutil

import (
	"os"
	"syscall"
)

// OwnerOf returns the user ID of the file's owner.
func OwnerOf(path string) (uid int, ok bool) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, false
	}
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, false
	}
	return int(s.Uid), true
}
