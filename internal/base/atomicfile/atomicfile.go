// Package atomicfile writes files of the operating system so that readers see either the previous
// content or all of the new content, even after a power failure. It writes a private temporary file
// in the same directory, syncs it, renames it and syncs the directory.
//
// Write is for files that Holdfast owns. Update and Export are for files that an operator has set
// up for another program, and keep their links, owners and modes.
package atomicfile

import (
	"cmp"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

// Write creates or replaces a file. It inherits nothing from an existing file, and replaces a
// symbolic link at name instead of following it.
func Write(name string, data []byte, mode fs.FileMode) error {
	return Writer{}.Write(name, func(f *os.File) error {
		if _, err := f.Write(data); err != nil || mode == private { // some file systems refuse chmod
			return err
		}
		return f.Chmod(mode)
	})
}

const private fs.FileMode = 0o600

// Writer holds the options for writing a file from a stream.
type Writer struct {
	Mode    fs.FileMode // the default is 0600
	Suffix  string      // ends the name of the temporary file; the default is ".tmp"
	Visible bool        // omits the leading dot, so that users notice a large leftover
	Strict  bool        // fails if the directory is unreadable or does not support syncing

	// Publish gives the temporary file its final name. The default is os.Rename.
	Publish func(from, to string) error
}

// Write creates or replaces a file with what fill writes. If fill fails, nothing changes. Write
// refuses to replace a device, pipe or socket, or a name such as /dev/stdout.
func (w Writer) Write(name string, fill func(*os.File) error) error {
	info, err := os.Lstat(name)
	to, _ := os.Readlink(name)
	if descriptor.MatchString(name) || descriptor.MatchString(to) || err == nil && info.Mode()&(fs.ModeDevice|fs.ModeNamedPipe|fs.ModeSocket) != 0 {
		return &fs.PathError{Op: "replace", Path: name, Err: errors.New("not a regular file")}
	}
	return w.write(workingDir{}, name, fill)
}

func (w Writer) write(d directory, name string, fill func(*os.File) error) error {
	parent, base := filepath.Split(name)
	if !w.Visible {
		base = "." + base
	}
	temp := parent + base + "." + rand.Text()[:8] + cmp.Or(w.Suffix, ".tmp")
	f, err := d.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, cmp.Or(w.Mode, private))
	if err != nil {
		return err
	}
	if err = fill(f); err == nil {
		err = f.Sync()
	}
	if w.Publish == nil {
		w.Publish = d.Rename
	}
	if err = cmp.Or(err, f.Close()); err == nil {
		err = w.Publish(temp, name)
	}
	_ = d.Remove(temp) // it no longer exists after a rename
	if err != nil {
		return err
	}
	return w.sync(d, cmp.Or(parent, "."))
}

func (w Writer) sync(d directory, name string) error {
	f, err := d.OpenFile(name, os.O_RDONLY, 0)
	if err == nil {
		err = errors.Join(f.Sync(), f.Close())
	}
	if !w.Strict && (errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) || runtime.GOOS == "windows") {
		return nil
	}
	return err
}

// SyncParent syncs the directory that contains name, unless that directory is unreadable or does
// not support syncing.
func SyncParent(name string) error { return Writer{}.sync(workingDir{}, filepath.Dir(name)) }

// CheckDir returns an error if no file can be created in dir.
func CheckDir(dir string) error {
	f, err := os.CreateTemp(dir, ".try-")
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

// directory is an *os.Root or workingDir.
type directory interface {
	OpenFile(name string, flag int, mode fs.FileMode) (*os.File, error)
	Rename(from, to string) error
	Remove(name string) error
	Close() error
}

// workingDir lets the kernel resolve paths. Unlike os.Root, it works in unreadable directories.
type workingDir struct{}

func (workingDir) OpenFile(name string, flag int, mode fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, mode)
}
func (workingDir) Rename(from, to string) error { return os.Rename(from, to) }
func (workingDir) Remove(name string) error     { return os.Remove(name) }
func (workingDir) Close() error                 { return nil }
