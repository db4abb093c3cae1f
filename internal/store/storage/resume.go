package storage

import (
	"errors"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// resumingFS is a file system wrapper that handles ENOSPC from writes of tables and blob files, which
// occurs if another program takes claimed space. It lies below the encryption, which cannot continue
// after an error. A failed sync is never repeated, because the kernel may have dropped the data.
type resumingFS struct {
	vfs.FS
	e *Engine
}

// Create implements vfs.FS.
func (r *resumingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := r.FS.Create(name, category)
	if err != nil || !dataFile(name) {
		return f, err
	}
	return &resumingFile{f, r.e, category != flushCategory && strings.HasSuffix(name, ".sst")}, nil
}

type resumingFile struct {
	vfs.File
	e         *Engine
	abortable bool // a write may fail
}

// Write implements vfs.File. It resumes only when all claims fit again, so that it does not take the
// first free bytes from the Raft log and the MANIFEST.
func (f *resumingFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	if f.abortable || !errors.Is(err, syscall.ENOSPC) {
		return n, abandoned(err)
	}
	err = f.e.awaitSpace(func() error {
		if err := f.e.space.Require(int64(len(b) - n)); err != nil {
			return err
		}
		more, err := f.File.Write(b[n:])
		n += more
		return err
	})
	return n, err
}
