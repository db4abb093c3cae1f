package storage

import (
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// heldFS is a file system wrapper that holds back Pebble's deletions of the files of earlier runs.
// While it opens a directory, Pebble deletes every file that the MANIFEST does not list. If the
// MANIFEST has lost its end, such a file may be the only copy of its data.
type heldFS struct {
	vfs.FS

	mu   sync.Mutex      // leaf lock
	held map[string]bool // whether Pebble has asked to delete the file, by path
}

func dataFile(name string) bool {
	return strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob")
}

func holdFiles(fs vfs.FS, dir string, names []string) *heldFS {
	h := &heldFS{FS: fs, held: map[string]bool{}}
	for _, name := range names {
		if dataFile(name) || strings.HasPrefix(name, "MANIFEST-") {
			h.held[fs.PathJoin(dir, name)] = false
		}
	}
	return h
}

// Remove implements vfs.FS.
func (h *heldFS) Remove(path string) error {
	h.mu.Lock()
	_, held := h.held[path]
	if held {
		h.held[path] = true
	}
	h.mu.Unlock()
	if held {
		return nil
	}
	return h.FS.Remove(path)
}

// release carries out the deletions that Pebble has requested, and allows all later deletions.
func (h *heldFS) release() (failed error) {
	h.mu.Lock()
	held := h.held
	h.held = nil
	h.mu.Unlock()
	for _, path := range slices.Sorted(maps.Keys(held)) {
		if !held[path] {
			continue
		}
		if err := h.FS.Remove(path); !errors.Is(err, os.ErrNotExist) {
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

// RemoveUnfinished lets Pebble delete the output of the flushes and compactions that an earlier run
// did not finish. Open does that too, but only after it has written to the volume. RemoveUnfinished
// needs no free space. Like Open, it deletes nothing unless Options.Intact approves.
func RemoveUnfinished(o Options) error {
	scratch := vfs.NewMem()
	if err := scratch.MkdirAll(o.Dir, 0o700); err != nil {
		return err
	}
	if o.Encrypt != nil {
		o.FS, o.Encrypt = o.Encrypt(o.FS), nil
	}
	o.FS = scratchFS{o.FS, scratch}
	e, err := open(o, false)
	if err != nil {
		return err
	}
	return e.Close() // waits for the deletions
}

// scratchFS creates new files in memory. It changes the directory only by removing tables and blob
// files that the MANIFEST on disk does not list.
type scratchFS struct {
	vfs.FS
	memory vfs.FS
}

// Create implements vfs.FS.
func (s scratchFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return s.memory.Create(name, category)
}

// List implements vfs.FS. It hides the write-ahead logs, which are empty, because replaying them would
// start a new MANIFEST.
func (s scratchFS) List(dir string) ([]string, error) {
	names, err := s.FS.List(dir)
	return slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, ".log") }), err
}

// Rename implements vfs.FS.
func (s scratchFS) Rename(from, to string) error { return s.memory.Rename(from, to) }

// Remove implements vfs.FS. A MANIFEST in memory could make files obsolete that are still needed.
func (s scratchFS) Remove(name string) error {
	created, err := s.memory.List(s.PathDir(name))
	if err != nil || !dataFile(name) && !strings.HasSuffix(name, stagedSuffix) || slices.ContainsFunc(created, func(name string) bool { return strings.HasPrefix(name, "MANIFEST-") }) {
		return err
	}
	return s.FS.Remove(name)
}
