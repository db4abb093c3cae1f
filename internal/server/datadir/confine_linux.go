package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// confinedFS follows no links below dir, and gives new files the owner of dir. It opens each element
// of a path without following links, and passes the descriptor's path in /proc to the wrapped file
// system, so a link that appears after the check has no effect.
type confinedFS struct {
	vfs.FS
	dir      string
	root     *os.File // dir; closed by the garbage collector
	uid, gid int
}

func confine(fsys vfs.FS, dir string) (vfs.FS, error) {
	root, err := os.OpenFile(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	target, err := os.Readlink(fdPath(root))
	if err = errors.Join(err, unix.Fstat(int(root.Fd()), &st)); err != nil {
		return nil, errors.Join(err, root.Close())
	}
	// A user's link on the way to the directory may lead only to that user's own directory.
	if user := controller(dir); target != dir && user != 0 && user != int(st.Uid) {
		return nil, errors.Join(ErrLink.WithHint("%s leads to %q through a directory of user %d; specify the data directory by a path without links", dir, target, user), root.Close())
	}
	return &confinedFS{FS: fsys, dir: dir, root: root, uid: int(st.Uid), gid: int(st.Gid)}, nil
}

func (*confinedFS) followsNoLinks() {}

// ownerOf returns the owner in a result of Stat, or 0 if Stat has failed.
func ownerOf(info fs.FileInfo, err error) int {
	if err != nil {
		return 0
	}
	return int(info.Sys().(*syscall.Stat_t).Uid)
}

func fdPath(f *os.File) string { return fmt.Sprint("/proc/self/fd/", f.Fd()) }

// below reports whether the absolute path is in the directory, and is not the directory itself.
func (c *confinedFS) below(name string) bool {
	rel, err := filepath.Rel(c.dir, name)
	return err == nil && rel != "." && filepath.IsLocal(rel)
}

// pin returns a descriptor of the file or directory. Outside the data directory, only directories
// can be opened, because callers sync the parent.
func (c *confinedFS) pin(name string) (f *os.File, err error) {
	if name, err = filepath.Abs(name); err != nil {
		return nil, err
	}
	switch {
	case name == c.dir:
		return os.OpenFile(fdPath(c.root), unix.O_PATH, 0)
	case !c.below(name):
		return os.OpenFile(name, unix.O_PATH|unix.O_DIRECTORY, 0)
	}
	err = c.entry(name, func(path string) (err error) { f, err = os.OpenFile(path, unix.O_PATH|unix.O_NOFOLLOW, 0); return err })
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	hardLink := st.Nlink > 1 && int(st.Uid) != c.uid
	if kind := st.Mode & unix.S_IFMT; kind != unix.S_IFDIR && (kind != unix.S_IFREG || hardLink) {
		return nil, errors.Join(linkError(name), f.Close())
	}
	return f, nil
}

// file calls do with a path that leads to the existing file or directory.
func (c *confinedFS) file(name string, do func(path string) error) error {
	f, err := c.pin(name)
	if err != nil {
		return err
	}
	defer f.Close() // an O_PATH descriptor holds neither data nor locks
	return withPath(do(fdPath(f)), name)
}

// entry calls do with a path in the parent of name. The function do must not follow the last element.
func (c *confinedFS) entry(name string, do func(path string) error) error {
	if !c.below(name) {
		return &fs.PathError{Op: "leave the data directory", Path: name, Err: fs.ErrPermission}
	}
	return withPath(c.file(filepath.Dir(name), func(dir string) error { return do(filepath.Join(dir, filepath.Base(name))) }), name)
}

// created is like file, but first creates the file if it is missing.
func (c *confinedFS) created(name string, do func(path string) error) error {
	err := c.entry(name, func(path string) error {
		f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		return errors.Join(f.Chown(c.uid, c.gid), f.Close())
	})
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return c.file(name, do)
}

// withPath makes err name the file instead of its path in /proc.
func withPath(err error, name string) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		e.Path = name
	}
	return err
}

// Open implements vfs.FS.
func (c *confinedFS) Open(name string, opts ...vfs.OpenOption) (f vfs.File, err error) {
	err = c.file(name, func(path string) (err error) { f, err = c.FS.Open(path, opts...); return err })
	return f, err
}

// OpenDir implements vfs.FS.
func (c *confinedFS) OpenDir(name string) (f vfs.File, err error) {
	err = c.file(name, func(path string) (err error) { f, err = c.FS.OpenDir(path); return err })
	return f, err
}

// OpenReadWrite implements vfs.FS.
func (c *confinedFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (f vfs.File, err error) {
	err = c.created(name, func(path string) (err error) { f, err = c.FS.OpenReadWrite(path, category, opts...); return err })
	return f, err
}

// List implements vfs.FS.
func (c *confinedFS) List(name string) (names []string, err error) {
	err = c.file(name, func(path string) (err error) { names, err = c.FS.List(path); return err })
	return names, err
}

// Stat implements vfs.FS.
func (c *confinedFS) Stat(name string) (info vfs.FileInfo, err error) {
	err = c.file(name, func(path string) (err error) { info, err = c.FS.Stat(path); return err })
	return info, err
}

// Create implements vfs.FS.
func (c *confinedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := c.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return c.OpenReadWrite(name, category)
}

// Lock implements vfs.FS. The lock conflicts with the lock of vfs.Default, but does not truncate
// the file.
func (c *confinedFS) Lock(name string) (io.Closer, error) {
	f, err := c.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// MkdirAll implements vfs.FS.
func (c *confinedFS) MkdirAll(name string, mode os.FileMode) error {
	if _, err := c.Stat(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := c.MkdirAll(filepath.Dir(name), mode); err != nil {
		return err
	}
	if err := c.entry(name, func(path string) error { return os.Mkdir(path, mode) }); err != nil {
		return err
	}
	return c.file(name, func(path string) error { return os.Chown(path+"/", c.uid, c.gid) })
}

// Remove implements vfs.FS.
func (c *confinedFS) Remove(name string) error { return c.entry(name, c.FS.Remove) }

// RemoveAll implements vfs.FS.
func (c *confinedFS) RemoveAll(name string) error {
	if err := c.entry(name, c.FS.RemoveAll); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Rename implements vfs.FS.
func (c *confinedFS) Rename(from, to string) error { return c.entries(from, to, c.FS.Rename) }

// Link implements vfs.FS.
func (c *confinedFS) Link(from, to string) error { return c.entries(from, to, c.FS.Link) }

func (c *confinedFS) entries(from, to string, do func(from, to string) error) error {
	return c.entry(from, func(from string) error {
		return c.entry(to, func(to string) error { return do(from, to) })
	})
}

// ReuseForWrite implements vfs.FS.
func (c *confinedFS) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := c.Rename(from, to); err != nil {
		return nil, err
	}
	return c.OpenReadWrite(to, category)
}
