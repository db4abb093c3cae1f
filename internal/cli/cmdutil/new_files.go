package cmdutil

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/base/atomicfile"
)

// PendingFiles are files that a command creates before it requests their content. Creating the
// files first ensures that a certificate is only issued if it can be saved.
type PendingFiles struct {
	Files []*os.File
	dirs  []string // directories created for the files, innermost first
}

// ErrFileExists is returned if a file that a command would create already exists.
var ErrFileExists = errors.New("will not be overwritten: choose another name, or move the file")

// CreateFiles creates the named files in dir, and fails if any of them exists. If mkdir is set, dir
// and its parents are created first. The caller must call Write or Discard on the result.
func CreateFiles(dir string, mkdir bool, mode os.FileMode, names ...string) (_ *PendingFiles, err error) {
	n := &PendingFiles{}
	defer func() {
		if err != nil {
			n.Discard()
		}
	}()
	if mkdir {
		for d := filepath.Clean(dir); ; d = filepath.Dir(d) {
			if _, err := os.Lstat(d); !errors.Is(err, fs.ErrNotExist) {
				break
			}
			n.dirs = append(n.dirs, d)
		}
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}
	for _, name := range names {
		f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
		if errors.Is(err, fs.ErrExist) {
			return nil, fmt.Errorf("%s exists and %w", filepath.Join(dir, name), ErrFileExists)
		}
		if err != nil {
			return nil, err
		}
		n.Files = append(n.Files, f)
	}
	return n, nil
}

// CreateFile is like CreateFiles for a single file in an existing directory. If name is empty, no
// file is created.
func CreateFile(name string, mode os.FileMode) (*PendingFiles, error) {
	if name == "" {
		return &PendingFiles{}, nil
	}
	return CreateFiles(filepath.Dir(name), false, mode, filepath.Base(name))
}

// Write writes contents to the files, in the order in which they were passed to CreateFiles, and
// then calls Keep.
func (n *PendingFiles) Write(contents ...[]byte) error {
	for i, f := range n.Files {
		if _, err := f.Write(contents[i]); err != nil {
			return err
		}
		if err := f.Sync(); err != nil { // the file may be the only copy of a key or recovery code
			return err
		}
		if err := atomicfile.SyncParent(f.Name()); err != nil {
			return err
		}
	}
	return n.Keep()
}

// Keep closes the files. A later call to Discard does not delete the files.
func (n *PendingFiles) Keep() error {
	for _, f := range n.Files {
		if err := f.Close(); err != nil {
			return err
		}
	}
	*n = PendingFiles{}
	return nil
}

// Discard deletes the files and directories that were created, unless they were kept.
func (n *PendingFiles) Discard() {
	for _, f := range n.Files {
		f.Close()
		os.Remove(f.Name())
	}
	for _, d := range n.dirs {
		os.Remove(d) // fails if the directory is no longer empty
	}
	*n = PendingFiles{}
}

// UnwrittenCertificate returns the error for a certificate that was issued but could not be
// written.
func UnwrittenCertificate(err error, authority, which string) error {
	return WithHint(err, fmt.Sprintf("the certificate was still issued; to revoke it, run: holdfast cert revoke %s %s", authority, which))
}

// OwnerOf returns the user ID of the file's owner.
func OwnerOf(path string) (uid int, ok bool) {
	if info, err := os.Stat(path); err == nil {
		uid, _, ok = atomicfile.Owner(info)
	}
	return uid, ok
}
