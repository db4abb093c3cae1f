//go:build !linux

package datadir

import (
	"io/fs"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// confine rejects only the links that exist now, because pinning a path requires Linux.
func confine(fsys vfs.FS, dir string) (vfs.FS, error) {
	return fsys, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Type()&fs.ModeSymlink != 0 {
			return linkError(path)
		}
		return err
	})
}

func ownerOf(fs.FileInfo, error) int { return 0 }
