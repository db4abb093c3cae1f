//go:build !unix

package datadir

import (
	"os"
	"time"
)

// changeTime returns the modification time of a file, or zero if it does not exist.
func changeTime(path string) time.Time {
	info, err := os.Lstat(path)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}
