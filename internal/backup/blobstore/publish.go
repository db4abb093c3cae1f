package blobstore

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// publish renames a file unless the new name is taken, in which case the error is fs.ErrExist. It
// uses the first method that the file system supports.
func publish(from, to string) (err error) {
	for _, method := range []func(from, to string) error{renameNoReplace, linkAndRemove, reserveAndRename} {
		if err = method(from, to); err == nil || errors.Is(err, fs.ErrExist) {
			break
		}
	}
	return err
}

// linkAndRemove works on NFS, which has no RENAME_NOREPLACE.
func linkAndRemove(from, to string) error {
	if err := os.Link(from, to); err != nil {
		// A retransmitted NFS request can report an error even though the link was created.
		a, errA := os.Lstat(from)
		b, errB := os.Lstat(to)
		if errA != nil || errB != nil || !os.SameFile(a, b) {
			return err
		}
	}
	_ = os.Remove(from) // the file is published; RemoveUnfinished cleans up if this fails
	return nil
}

// reserveAndRename works on file systems without hard links, such as many FUSE mounts. An
// exclusively created lock file keeps other writers out between the check and the rename.
func reserveAndRename(from, to string) error {
	reservation := filepath.Join(filepath.Dir(to), "."+filepath.Base(to)+".reserved"+partialSuffix)
	f, err := os.OpenFile(reservation, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(reservation) }() // RemoveUnfinished cleans up if this fails
	if err := f.Close(); err != nil {
		return err
	}
	if _, err := os.Lstat(to); err == nil {
		return fs.ErrExist
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Rename(from, to)
}
