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
func (e *Engine) MissingFiles() ([]string, error) { return missingFiles(dbOf(e), e.fs, e.dir) }

// MissingFiles is like Engine.MissingFiles, for a directory that no engine has open. It modifies
// nothing, and uses only the fields FS, Dir and Split.
func MissingFiles(o Options) ([]string, error) {
	return inspect(o, func(db *pebble.DB) ([]string, error) { return missingFiles(db, o.FS, o.Dir) })
}

// Peek returns the value of key, or nil if it has none, under the same conditions as MissingFiles.
func Peek(o Options, key []byte) ([]byte, error) {
	return inspect(o, func(db *pebble.DB) ([]byte, error) {
		value, _, err := get(db, key, nil)
		return value, err
	})
}

// inspect calls f with the read-only database in o.Dir, if there is one.
func inspect[T any](o Options, f func(*pebble.DB) ([]T, error)) (_ []T, err error) {
	db, err := pebble.Open(o.Dir, &pebble.Options{
		FS: unlockedFS{o.FS}, Comparer: newComparer(o.Split), ReadOnly: true, DisableWAL: true, DisableConsistencyCheck: true,
		EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}}, // the default is fatal
		Logger:        logAdapter{&Engine{log: slog.New(slog.DiscardHandler), onFatal: func(err error) { panic(err) }}},
	})
	if errors.Is(err, pebble.ErrDBDoesNotExist) || err != nil && !exists(o.FS, o.Dir) {
		return nil, nil // Open would create an empty engine
	}
	if err != nil {
		return nil, fmt.Errorf("storage: open: %w", corruptError(err))
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	return f(db)
}

// unlockedFS is a file system that does not create lock files.
type unlockedFS struct{ vfs.FS }

// Lock implements vfs.FS.
func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func exists(fs vfs.FS, path string) bool {
	_, err := fs.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}

// missingFiles returns the files that do not exist, and an error for the files that it cannot check.
func missingFiles(db *pebble.DB, fs vfs.FS, dir string) (paths []string, failed error) {
	err := withLayout(db, func(l layout) {
		var names []string
		for _, t := range slices.Concat(l.levels...) {
			names = append(names, fmt.Sprintf("%06d.sst", t.number))
		}
		for number := range l.blobs {
			names = append(names, blobName(number))
		}
		slices.Sort(names)
		for _, name := range slices.Compact(names) {
			path := fs.PathJoin(dir, name)
			if _, err := fs.Stat(path); errors.Is(err, os.ErrNotExist) {
				paths = append(paths, path)
			} else {
				failed = errors.Join(failed, err)
			}
		}
	})
	return paths, errors.Join(failed, err)
}
