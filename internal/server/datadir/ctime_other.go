//go:build !unix

package datadir

import (
	"os"
	"time"
)

// changeTime returns when a file was last written; zero if it does not exist.
func changeTime(path string) time.Time {
	info, err := os.Lstat(path)
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}
