package datadir

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
)

// ErrReplaced means that the path of an open data directory no longer leads to that directory.
var ErrReplaced = fault.New(fault.Unavailable, "the data directory was deleted, moved, unmounted or mounted over while it was in use")

// anchoredFS refuses every path once the directory's lock file is not the file that this process
// has locked. Otherwise, a member that started before its volume was mounted would overwrite and
// delete the files on that volume, which have the same names as its own.
type anchoredFS struct {
	vfs.FS
	lock   string
	locked fs.FileInfo // the file stays open, so its inode number is not reused
	lost   atomic.Bool // never reset, because operations have failed in the meantime
}

// anchor ties d to the directory that it has just locked.
func (d *Dir) anchor() {
	info, err := os.Stat(d.Path(layout.Lock))
	if err != nil || Confined(d.base) { // the directory is in memory, or is used through a descriptor
		return
	}
	d.base = &anchoredFS{FS: d.base, lock: d.Path(layout.Lock), locked: info}
	d.env.FS = d.base
}

// CheckInPlace returns ErrReplaced if the directory is no longer at its path. A server calls it
// periodically, because writes to open files still succeed, although no restart would find them.
func (d *Dir) CheckInPlace() error {
	if a, ok := d.base.(*anchoredFS); ok {
		return a.check()
	}
	return nil
}

// FS returns the file system for a component that guards its own files with the keyring.
func (d *Dir) FS() vfs.FS { return d.base }

func (a *anchoredFS) check() error {
	// Other errors say nothing about the directory's identity.
	if info, err := os.Stat(a.lock); errors.Is(err, fs.ErrNotExist) || err == nil && !os.SameFile(info, a.locked) {
		a.lost.Store(true)
	}
	if !a.lost.Load() {
		return nil
	}
	return ErrReplaced.WithHint("make sure that the member's data is at %s, and start again. If a volume was mounted late, the writes since the last start are in the directory beneath it. "+
		"To make a systemd unit wait for the volume, add RequiresMountsFor=%[1]s under [Unit]", filepath.Dir(a.lock))
}

// Unwrap implements vfs.FS.
func (a *anchoredFS) Unwrap() vfs.FS { return a.FS }

// Create implements vfs.FS.
func (a *anchoredFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := a.check(); err != nil {
		return nil, err
	}
	return a.FS.Create(name, category)
}

// Open implements vfs.FS.
func (a *anchoredFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if err := a.check(); err != nil {
		return nil, err
	}
	return a.FS.Open(name, opts...)
}

// OpenReadWrite implements vfs.FS.
func (a *anchoredFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	if err := a.check(); err != nil {
		return nil, err
	}
	return a.FS.OpenReadWrite(name, category, opts...)
}

// OpenDir implements vfs.FS.
func (a *anchoredFS) OpenDir(name string) (vfs.File, error) {
	if err := a.check(); err != nil {
		return nil, err
	}
	return a.FS.OpenDir(name)
}

// ReuseForWrite implements vfs.FS.
func (a *anchoredFS) ReuseForWrite(from, to string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := a.check(); err != nil {
		return nil, err
	}
	return a.FS.ReuseForWrite(from, to, category)
}

// Lock implements vfs.FS.
func (a *anchoredFS) Lock(name string) (io.Closer, error) {
	if err := a.check(); err != nil {
		return nil, err
	}
	return a.FS.Lock(name)
}

// List implements vfs.FS.
func (a *anchoredFS) List(name string) ([]string, error) {
	if err := a.check(); err != nil {
		return nil, err
	}
	return a.FS.List(name)
}

// Stat implements vfs.FS.
func (a *anchoredFS) Stat(name string) (vfs.FileInfo, error) {
	if err := a.check(); err != nil {
		return nil, err
	}
	return a.FS.Stat(name)
}

// Link implements vfs.FS.
func (a *anchoredFS) Link(from, to string) error {
	if err := a.check(); err != nil {
		return err
	}
	return a.FS.Link(from, to)
}

// Rename implements vfs.FS.
func (a *anchoredFS) Rename(from, to string) error {
	if err := a.check(); err != nil {
		return err
	}
	return a.FS.Rename(from, to)
}

// Remove implements vfs.FS.
func (a *anchoredFS) Remove(name string) error {
	if err := a.check(); err != nil {
		return err
	}
	return a.FS.Remove(name)
}

// RemoveAll implements vfs.FS.
func (a *anchoredFS) RemoveAll(name string) error {
	if err := a.check(); err != nil {
		return err
	}
	return a.FS.RemoveAll(name)
}

// MkdirAll implements vfs.FS.
func (a *anchoredFS) MkdirAll(name string, mode fs.FileMode) error {
	if err := a.check(); err != nil {
		return err
	}
	return a.FS.MkdirAll(name, mode)
}
