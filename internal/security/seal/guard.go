package seal

import (
	"errors"
	"path/filepath"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Re-encryption copies a file and renames the copy over the original. If the file's owner removed or
// replaced the file in the meantime, the rename would bring back old data. Owners therefore use the
// file system that Keyring.Guard returns, which cancels the rename in that case.
type nameGuard struct {
	mu       sync.Mutex
	changing map[string]int // paths that are being removed or replaced
	target   string         // the file that is being re-encrypted
	changed  bool           // the target was removed or replaced after it was claimed
}

// errChanged means that a file was removed or replaced during its re-encryption.
var errChanged = errors.New("the file was removed or replaced")

// covers reports whether path is file or one of its parent directories.
func covers(path, file string) bool {
	return path == file || strings.HasPrefix(file, path+string(filepath.Separator))
}

// change announces that path is about to be removed or replaced. The caller calls done afterward.
func (g *nameGuard) change(path string) (done func()) {
	path = filepath.Clean(path)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.changing == nil {
		g.changing = map[string]int{}
	}
	g.changing[path]++
	g.changed = g.changed || covers(path, g.target)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.changing[path]--; g.changing[path] == 0 {
			delete(g.changing, path)
		}
	}
}

// claim makes path the target. It must be called before the file is opened.
func (g *nameGuard) claim(path string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.target, g.changed = filepath.Clean(path), false
	for other := range g.changing {
		g.changed = g.changed || covers(other, g.target)
	}
}

// ifUnchanged calls f while no owner can change the target, or returns errChanged if an owner has
// changed it. The function f must use an unguarded file system.
func (g *nameGuard) ifUnchanged(f func() error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.changed {
		return errChanged
	}
	return f()
}

// Guard returns a view of fs that coordinates with Reencrypt. Every caller that removes or replaces
// sealed files of this keyring must do so through such a view. WriteFile and FS do that themselves.
func (k *Keyring) Guard(fs vfs.FS) vfs.FS { return guardedFS{FS: fs, guard: &k.guard} }

type guardedFS struct {
	vfs.FS
	guard *nameGuard
}

// Create implements vfs.FS.
func (g guardedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	defer g.guard.change(name)()
	return g.FS.Create(name, category)
}

// Remove implements vfs.FS.
func (g guardedFS) Remove(name string) error {
	defer g.guard.change(name)()
	return g.FS.Remove(name)
}

// RemoveAll implements vfs.FS.
func (g guardedFS) RemoveAll(name string) error {
	defer g.guard.change(name)()
	return g.FS.RemoveAll(name)
}

// Rename implements vfs.FS.
func (g guardedFS) Rename(oldname, newname string) error {
	defer g.guard.change(oldname)()
	defer g.guard.change(newname)()
	return g.FS.Rename(oldname, newname)
}

// Unwrap implements vfs.FS.
func (g guardedFS) Unwrap() vfs.FS { return g.FS }
