package storage

import (
	"io"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// If a read fails during NextPrefix inside a range deletion, Pebble 2.1 skips to the end of the
// deletion, and reports the error only when the iterator gets there. A range with a limit could
// therefore lack rows. The engine records every failed read, so that Iterator.NextPrefix notices it.

// readFailed records the failure of a read from a table.
func (e *Engine) readFailed(err error) { e.failedRead.Store(&err) }

// tableFS is a file system wrapper that records the failed reads of tables.
type tableFS struct {
	vfs.FS
	e *Engine
}

// Open implements vfs.FS.
func (t *tableFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := t.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return &tableFile{f, t.e}, nil
}

type tableFile struct {
	vfs.File
	e *Engine
}

// ReadAt implements vfs.File.
func (f *tableFile) ReadAt(b []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(b, offset)
	if err != nil && (err != io.EOF || n < len(b)) {
		f.e.readFailed(err)
	}
	return n, err
}
