package hostcert

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/base/fsync"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Attributes specifies the owner and mode of a file. The zero value leaves both unchanged.
type Attributes struct {
	Owned    bool // whether UID and GID are set
	UID, GID int
	Mode     fs.FileMode // 0 leaves the mode unchanged
}

// Replace atomically replaces the contents of a file, and reports whether anything changed. An
// existing file keeps its owner and mode unless the attributes in a override them. The fresh
// argument specifies the default mode for a new file. If name is a symbolic link, its target is
// replaced.
func Replace(name string, data []byte, a Attributes, fresh fs.FileMode) (bool, error) {
	if behind, err := filepath.EvalSymlinks(name); err == nil {
		name = behind
	}
	mode := fresh
	info, err := os.Stat(name)
	switch {
	case err == nil && !info.Mode().IsRegular():
		return false, fmt.Errorf("%s is not a regular file", name)
	case err == nil:
		mode = info.Mode().Perm()
		if !a.Owned {
			a.UID, a.GID, a.Owned = ownerOf(info)
		}
	case !errors.Is(err, fs.ErrNotExist):
		return false, err
	}
	if a.Mode != 0 {
		mode = a.Mode
	}
	if err == nil && info.Mode().Perm() == mode && owned(info, a) {
		if old, err := userfile.ReadFile(name, int64(len(data))); err == nil && bytes.Equal(old, data) {
			return false, nil
		}
	}
	return true, write(name, data, a, mode)
}

// owned reports whether a file has the owner specified in a.
func owned(info fs.FileInfo, a Attributes) bool {
	uid, gid, ok := ownerOf(info)
	return !a.Owned || ok && uid == a.UID && gid == a.GID
}

// write writes a temporary file in the same directory as name, syncs it, and renames it to name.
func write(name string, data []byte, a Attributes, mode fs.FileMode) (err error) {
	f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".new-") // created with mode 0600
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close(), os.Remove(f.Name()))
		}
	}()
	if _, err := f.Write(data); err != nil {
		return err
	}
	if a.Owned {
		info, err := f.Stat()
		if err != nil {
			return err
		}
		if !owned(info, a) {
			if err := f.Chown(a.UID, a.GID); err != nil {
				return fmt.Errorf("%s: cannot set owner and group to %d:%d: %w", name, a.UID, a.GID, err)
			}
		}
	}
	if err := errors.Join(f.Chmod(mode), f.Sync()); err != nil { // set the mode after the owner, so that the key is never readable by the wrong user
		return err
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return err
	}
	return errors.Join(f.Close(), fsync.Dir(filepath.Dir(name)))
}

// checkDirWritable returns an error if dir is not writable.
func checkDirWritable(dir string) error {
	f, err := os.CreateTemp(dir, ".try-")
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}
