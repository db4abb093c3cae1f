package seal

import (
	"errors"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// MakeDir creates dir and any missing parents, and syncs their directory entries. Without the sync,
// a crash could lose a directory along with its synced contents.
//
// If dir already exists, its entry is synced too, because the process that created it may have
// crashed before syncing. The sync is skipped if the parent directory is not readable, which
// implies that another user created dir.
func MakeDir(fsys vfs.FS, dir string) error {
	var made []string // innermost first
	for at := dir; ; at = fsys.PathDir(at) {
		if _, err := fsys.Stat(at); err == nil {
			break
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		made = append(made, at)
		if fsys.PathDir(at) == at {
			break
		}
	}
	if err := fsys.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if len(made) == 0 {
		if err := SyncDir(fsys, fsys.PathDir(dir)); err != nil && !errors.Is(err, fs.ErrPermission) {
			return err
		}
		return nil
	}
	for _, d := range made {
		if err := SyncDir(fsys, fsys.PathDir(d)); err != nil {
			return err
		}
	}
	return nil
}
