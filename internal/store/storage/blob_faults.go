package storage

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble 2.1 panics on some faults of blob files, and would do so again after every restart, before
// the member could replace its state. The code in this file detects these faults first.

func blobName(number uint64) string { return fmt.Sprintf("%06d.blob", number) }

func missingBlobFile(path string) error { return fmt.Errorf("%w: %s is missing", ErrCorrupt, path) }

// checkBlobFiles returns an error if a blob file that the MANIFEST lists does not exist. Pebble checks
// only the tables when it opens a directory.
func checkBlobFiles(db *pebble.DB, fs vfs.FS, dir string) error {
	paths, err := missingFiles(db, fs, dir)
	if len(paths) > 0 {
		return errors.Join(missingBlobFile(paths[0]), err)
	}
	return err
}

// blobFS is a file system wrapper that reports corrupt and missing blob files as errors.
type blobFS struct {
	vfs.FS
	e *Engine
}

// Open implements vfs.FS. The error for a missing blob file does not wrap os.ErrNotExist, which would
// make Pebble panic.
func (r *blobFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := r.FS.Open(name, opts...)
	if errors.Is(err, os.ErrNotExist) && strings.HasSuffix(name, ".blob") {
		return nil, missingBlobFile(name)
	}
	return f, err
}

// Create implements vfs.FS. It makes the rewrite of a corrupt blob file fail before it begins,
// because Pebble panics if a read fails during a rewrite.
func (r *blobFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == rewriteCategory {
		if err := r.verify(r.PathJoin(r.PathDir(name), blobName(r.e.blobs.input.Load()))); err != nil {
			return nil, err
		}
	}
	f, err := r.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, ".blob") {
		return f, err
	}
	return &newBlobFile{f, r.e}, nil
}

// newBlobFile is a blob file that is being written. Pebble dereferences a nil pointer if it cannot
// finish such a file. A failed operation therefore reports the error to Options.OnFatal and never
// returns, like a failed directory sync.
type newBlobFile struct {
	vfs.File
	e *Engine
}

func (f *newBlobFile) must(err error) error {
	if err == nil {
		return nil
	}
	f.e.fatal(fmt.Errorf("storage: write blob file: %w", err))
	select {}
}

// Write implements vfs.File.
func (f *newBlobFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	return n, f.must(err)
}

// Sync implements vfs.File.
func (f *newBlobFile) Sync() error { return f.must(f.File.Sync()) }

// SyncData implements vfs.File.
func (f *newBlobFile) SyncData() error { return f.must(f.File.SyncData()) }

// SyncTo implements vfs.File.
func (f *newBlobFile) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	return full, f.must(err)
}

// Close implements vfs.File.
func (f *newBlobFile) Close() error { return f.must(f.File.Close()) }

// verify reads a file, so that the encrypting file system authenticates all of it.
func (r *blobFS) verify(name string) error {
	f, err := r.Open(name, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, io.NewSectionReader(f, 0, math.MaxInt64))
	return errors.Join(err, f.Close())
}
