package certagent

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// Attributes are owner and mode of a file. The zero value leaves them as they are.
type Attributes struct {
	Owned    bool // UID and GID count
	UID, GID int
	Mode     fs.FileMode // 0: unchanged
}

// replace gives a file new content in one step. The file keeps its owner and mode, except for what is in a; a new one has the mode fresh. Where name
// is a link, the file behind it is replaced. It reports whether anything has changed.
func replace(name string, data []byte, a Attributes, fresh fs.FileMode) (bool, error) {
	if behind, err := filepath.EvalSymlinks(name); err == nil {
		name = behind
	}
	mode := fresh
	info, err := os.Stat(name)
	switch {
	case err == nil && !info.Mode().IsRegular():
		return false, fmt.Errorf("%s is not a file", name)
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

// owned reports whether a file has the owner in a.
func owned(info fs.FileInfo, a Attributes) bool {
	uid, gid, ok := ownerOf(info)
	return !a.Owned || ok && uid == a.UID && gid == a.GID
}

// write writes a new file beside name, and puts it in its place when it is on disk.
func write(name string, data []byte, a Attributes, mode fs.FileMode) (err error) {
	f, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".new-") // 0600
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
				return fmt.Errorf("%s: owner and group %d:%d: %w", name, a.UID, a.GID, err)
			}
		}
	}
	if err := errors.Join(f.Chmod(mode), f.Sync()); err != nil { // the mode comes after the owner: nobody else reads a key in between
		return err
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return err
	}
	return errors.Join(f.Close(), syncDir(filepath.Dir(name)))
}

func syncDir(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// mustTake returns an error if no file can be created in dir.
func mustTake(dir string) error {
	f, err := os.CreateTemp(dir, ".try-")
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}
