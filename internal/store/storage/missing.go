package storage

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// MissingFiles returns the paths of the tables and blob files that the engine needs but that do not
// exist. An engine keeps reading a deleted file until it closes that file.
func (e *Engine) MissingFiles() ([]string, error) { return missingFiles(e.db, e.fs, e.dir) }

// MissingFiles is like Engine.MissingFiles, for a directory that no engine has open. It modifies
// nothing, and uses only the fields FS, Dir and Split.
func MissingFiles(o Options) (paths []string, err error) {
	db, err := pebble.Open(o.Dir, &pebble.Options{
		FS: unlockedFS{o.FS}, Comparer: newComparer(o.Split), ReadOnly: true, DisableWAL: true, DisableConsistencyCheck: true,
		Logger: logAdapter{&Engine{log: slog.New(slog.DiscardHandler), onFatal: func(err error) { panic(err) }}},
	})
	if errors.Is(err, pebble.ErrDBDoesNotExist) || errors.Is(err, os.ErrNotExist) && !exists(o.FS, o.Dir) {
		return nil, nil // Open would create an empty engine
	}
	if err != nil {
		return nil, fmt.Errorf("storage: open: %w", corruptError(err))
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	return missingFiles(db, o.FS, o.Dir)
}

// unlockedFS is a file system that does not create lock files.
type unlockedFS struct{ vfs.FS }

// Lock implements vfs.FS.
func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func exists(fs vfs.FS, path string) bool {
	_, err := fs.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}

func missingFiles(db *pebble.DB, fs vfs.FS, dir string) (paths []string, err error) {
	for {
		// An iterator keeps the files of the current version from being deleted.
		version := db.DebugCurrentVersion()
		pin, err := db.NewIter(nil)
		if err != nil {
			return nil, err
		}
		current := version == db.DebugCurrentVersion()
		if current {
			for _, level := range version.Levels {
				for table := range level.All() {
					paths = append(paths, fs.PathJoin(dir, fmt.Sprintf("%06d.sst", uint64(table.TableBacking.DiskFileNum))))
				}
			}
			for file := range version.BlobFiles.All() {
				paths = append(paths, fs.PathJoin(dir, blobName(uint64(file.Physical.FileNum))))
			}
			slices.Sort(paths)
			paths = slices.DeleteFunc(slices.Compact(paths), func(path string) bool { return exists(fs, path) })
		}
		if err := pin.Close(); err != nil || current {
			return paths, err
		}
	}
}
