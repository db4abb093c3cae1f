package seal

import (
	"errors"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// MakeDir creates the directory dir and its missing parents, and makes their names durable: if a crash removes a directory's name, its
// content is lost too, even if it was synced. If dir exists, its name is synced as well, because the process that created it may have
// died before it did so. If this process may not read the parent directory, that is skipped: another user has created dir then.
func MakeDir(fsys vfs.FS, dir string) error {
	var made []string // the innermost first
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
		if err := syncDir(fsys, fsys.PathDir(dir)); err != nil && !errors.Is(err, fs.ErrPermission) {
			return err
		}
		return nil
	}
	for _, d := range made {
		if err := syncDir(fsys, fsys.PathDir(d)); err != nil {
			return err
		}
	}
	return nil
}
