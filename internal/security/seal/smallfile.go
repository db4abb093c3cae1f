package seal

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	tempSuffix   = ".tmp"
	maxSmallFile = 64 << 20
)

// WriteFile atomically replaces the sealed file at path, which must be under the keyring's
// directory. The file is durable when WriteFile returns, and can be decrypted only at that path. A
// rollback to an older version of the file is not detected. To detect rollbacks, store a counter
// both in the file and in a separate location.
func WriteFile(fs vfs.FS, ring *Keyring, path string, data []byte) error {
	if len(data) > maxSmallFile {
		return fmt.Errorf("write %s: %d bytes exceed the size limit for small files", path, len(data))
	}
	place, err := ring.place(path)
	if err != nil {
		return err
	}
	fs, tmp := ring.Guard(fs), path+tempSuffix
	f, err := fs.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	w, err := newObjectWriter(ring, f, path, place, classSmall)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	defer w.release()
	_, err = w.Write(data)
	if err == nil {
		err = w.sync(f.Sync)
	}
	if err := errors.Join(err, w.close()); err != nil {
		return err
	}
	if err := fs.Rename(tmp, path); err != nil {
		return err
	}
	return SyncDir(fs, fs.PathDir(path))
}

// ReadFile reads and decrypts a file written by WriteFile.
func ReadFile(fs vfs.FS, ring *Keyring, path string) (data []byte, err error) {
	place, err := ring.place(path)
	if err != nil {
		return nil, err
	}
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() {
		if closeErr := f.Close(); closeErr != nil {
			data, err = nil, errors.Join(err, closeErr)
		}
	}()
	r, err := openObject(ring, f, path, place, classSmall)
	if err != nil {
		return nil, err
	}
	if r.size > maxSmallFile {
		return nil, corruptAt(ErrCorrupt, path, 0, "the file exceeds the size limit for small files")
	}
	data = make([]byte, r.size)
	if n, err := r.ReadAt(data, 0); err != nil && !(errors.Is(err, io.EOF) && n == len(data)) {
		return nil, err
	}
	return data, nil
}
