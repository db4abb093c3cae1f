package atomicfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Attributes specifies the owner and mode of a file. The zero value leaves both unchanged.
type Attributes struct {
	Owned    bool // whether UID and GID are set
	UID, GID int
	Mode     fs.FileMode // 0 leaves the mode unchanged
}

// orThoseOf completes a from an existing file, or from the mode for a new file if old is nil.
func (a Attributes) orThoseOf(old fs.FileInfo, fresh fs.FileMode) Attributes {
	if old != nil {
		if fresh = old.Mode().Perm(); !a.Owned {
			a.UID, a.GID, a.Owned = Owner(old)
		}
	}
	a.Mode = cmp.Or(a.Mode, fresh)
	return a
}

func (a Attributes) owns(info fs.FileInfo) bool {
	uid, gid, ok := Owner(info)
	return !a.Owned || ok && uid == a.UID && gid == a.GID
}

func (a Attributes) chown(f *os.File) error {
	if info, err := f.Stat(); err != nil || a.owns(info) {
		return err
	}
	return f.Chown(a.UID, a.GID)
}

// Update replaces the content of a regular file that may be secret. The file keeps its owner and
// mode unless a overrides them, and Update fails if it cannot set them. The default mode of a new
// file is fresh. A file that needs no change is not touched, so it may be a mount point.
//
// Symbolic links are followed, except as described for ErrForeignLink.
func Update(name string, data []byte, a Attributes, fresh fs.FileMode) error {
	t, err := locate(name, true)
	if err != nil {
		return err
	}
	defer t.dir.Close()
	if t.special() {
		return fmt.Errorf("%s is not a regular file", name)
	}
	a = a.orThoseOf(t.info, fresh)
	if t.info != nil && t.info.Mode().Perm() == a.Mode && a.owns(t.info) && t.contains(data) {
		return nil
	}
	return t.write(data, func(f *os.File) error {
		if err := a.chown(f); err != nil {
			return fmt.Errorf("%s: cannot set owner and group to %d:%d: %w", name, a.UID, a.GID, err)
		}
		return f.Chmod(a.Mode) // after the owner, so that the wrong group can never read a key
	})
}

// CheckUpdate returns an error if Update would refuse a link, or name's directory is not writable.
func CheckUpdate(name string) error {
	t, err := locate(name, true)
	if err != nil {
		return err
	}
	defer t.dir.Close()
	return CheckDir(filepath.Dir(name))
}

// WritePrivate is like Write with mode 0600, but checks the links to directories as Update does.
func WritePrivate(name string, data []byte) error {
	t, err := locate(name, false)
	if err != nil {
		return err
	}
	defer t.dir.Close()
	return t.write(data, func(*os.File) error { return nil })
}

// Export is like Update for public data. A new file gets mode 0644. So does a file whose owner
// cannot be kept, so that its readers keep their access. A device or pipe is written directly.
func Export(name string, data []byte) error {
	t, err := locate(name, true)
	if err != nil {
		return err
	}
	defer t.dir.Close()
	if t.special() {
		f, err := t.open(os.O_WRONLY | os.O_APPEND)
		if err != nil {
			return err
		}
		_, err = f.Write(data)
		return errors.Join(err, f.Close())
	}
	return t.write(data, func(f *os.File) error {
		a := Attributes{}.orThoseOf(t.info, 0o644)
		if a.chown(f) != nil {
			a.Mode = 0o644
		}
		return f.Chmod(a.Mode)
	})
}

func (t target) write(data []byte, finish func(*os.File) error) error {
	err := Writer{}.write(t.dir, t.name, func(f *os.File) error {
		if _, err := f.Write(data); err != nil {
			return err
		}
		return finish(f)
	})
	return inDir(t.dir, err)
}

func (t target) contains(data []byte) bool {
	f, err := t.open(os.O_RDONLY)
	if err != nil {
		return false
	}
	defer f.Close()
	old, err := io.ReadAll(io.LimitReader(f, int64(len(data))+1))
	return err == nil && bytes.Equal(old, data)
}
