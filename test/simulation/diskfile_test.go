package simulation

import (
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// handle is an open file or directory of a disk.
type handle struct {
	disk  *disk
	name  string
	n     *inode
	at    int64
	write bool
}

// Close implements vfs.File.
func (h *handle) Close() error { return nil }

// Read implements vfs.File.
func (h *handle) Read(p []byte) (int, error) {
	n, err := h.ReadAt(p, h.at)
	h.at += int64(n)
	if n > 0 {
		err = nil
	}
	return n, err
}

// ReadAt implements vfs.File.
func (h *handle) ReadAt(p []byte, off int64) (int, error) {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	if off >= int64(len(h.n.data)) {
		return 0, io.EOF
	}
	n := copy(p, h.n.data[off:])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Write implements vfs.File.
func (h *handle) Write(p []byte) (int, error) {
	n, err := h.put(p, h.at)
	h.at += int64(n)
	return n, err
}

// WriteAt implements vfs.File.
func (h *handle) WriteAt(p []byte, off int64) (int, error) { return h.put(p, off) }

func (h *handle) put(p []byte, off int64) (int, error) {
	d := h.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if !h.write {
		return 0, &fs.PathError{Op: "write", Path: h.name, Err: fs.ErrPermission}
	}
	after, err := d.beginLocked("write", h.name, nil)
	if err != nil {
		return 0, err
	}
	if err := h.growLocked(off + int64(len(p))); err != nil {
		return 0, err
	}
	h.n.touch(off, int64(len(p)))
	copy(h.n.data[off:], p)
	if err := after(); err != nil {
		return 0, err
	}
	return len(p), nil
}

// growLocked makes the file at least so long.
func (h *handle) growLocked(size int64) error {
	more := size - int64(len(h.n.data))
	if more <= 0 {
		return nil
	}
	if h.disk.limit > 0 && h.disk.used+more > h.disk.limit && standsStill(h.name) {
		if h.disk.taken == nil {
			h.disk.taken = h.disk.cloneLocked()
		}
		h.disk.limit = 0
	}
	if h.disk.limit > 0 && h.disk.used+more > h.disk.limit {
		return &fs.PathError{Op: "write", Path: h.name, Err: errNoSpace}
	}
	h.n.touch(int64(len(h.n.data)), more)
	old := len(h.n.data)
	h.n.data = slices.Grow(h.n.data, int(more))[:size]
	clear(h.n.data[old:])
	h.disk.used += more
	return nil
}

// Preallocate implements vfs.File. As on Linux, it needs space but does not change the size of the
// file. The space is counted when a write extends the file.
func (h *handle) Preallocate(offset, length int64) error {
	d := h.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.limit > 0 && d.used+offset+length-int64(len(h.n.data)) > d.limit {
		return &fs.PathError{Op: "fallocate", Path: h.name, Err: errNoSpace}
	}
	d.seen.reserved.Add(1)
	return nil
}

// Stat implements vfs.File.
func (h *handle) Stat() (vfs.FileInfo, error) {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	return h.n.info(h.name), nil
}

// Sync implements vfs.File.
func (h *handle) Sync() error {
	d := h.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	after, err := d.beginLocked("sync", h.name, h.n)
	if err != nil {
		return err
	}
	h.n.journal = nil
	h.n.deleted = slices.DeleteFunc(h.n.deleted, func(x deletion) bool { return x.at.Before(time.Now()) })
	h.n.synced = int64(len(h.n.data))
	clear(h.n.dirty)
	return after()
}

// SyncData implements vfs.File.
func (h *handle) SyncData() error { return h.Sync() }

// SyncTo implements vfs.File: it promises nothing, as sync_file_range does.
func (h *handle) SyncTo(int64) (bool, error) { return false, nil }

// Prefetch implements vfs.File.
func (h *handle) Prefetch(int64, int64) error { return nil }

// Fd implements vfs.File.
func (h *handle) Fd() uintptr { return vfs.InvalidFd }

type info struct {
	name string
	size int64
	dir  bool
	mod  time.Time
}

func (n *inode) info(name string) info {
	return info{path.Base(name), int64(len(n.data)), n.dir, n.mod}
}

// Name implements fs.FileInfo.
func (i info) Name() string { return i.name }

// Size implements fs.FileInfo.
func (i info) Size() int64 { return i.size }

// Mode implements fs.FileInfo.
func (i info) Mode() os.FileMode {
	if i.dir {
		return 0o700 | os.ModeDir
	}
	return 0o600
}

// ModTime implements fs.FileInfo.
func (i info) ModTime() time.Time { return i.mod }

// IsDir implements fs.FileInfo.
func (i info) IsDir() bool { return i.dir }

// Sys implements fs.FileInfo.
func (i info) Sys() any { return nil }

// DeviceID implements vfs.FileInfo.
func (i info) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }

// files lists every file with its size, by name.
func (d *disk) files() (names []string, sizes []int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var walk func(n *inode, name string)
	walk = func(n *inode, name string) {
		if !n.dir {
			names, sizes = append(names, name), append(sizes, int64(len(n.data)))
			return
		}
		for _, child := range slices.Sorted(maps.Keys(n.children)) {
			walk(n.children[child], name+"/"+child)
		}
	}
	walk(d.root, "")
	return names, sizes
}

// interrupted reports whether name is a table or blob file whose size can depend on chance.
func (d *disk) interrupted(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.findLocked(name)
	return err == nil && n.interrupted && isDataFile(name)
}

// rot flips one bit.
func (d *disk) rot(name string, bit int64, f *flip) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n, err := d.findLocked(name); err == nil && bit/8 < int64(len(n.data)) {
		n.data[bit/8] ^= 1 << (bit % 8)
		d.bad = append(d.bad, flipped{n, bit, f})
	}
}

// has reports whether a bit that has flipped is still in a file.
func (d *disk) has(f *flip) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.findLocked(f.path)
	return err == nil && slices.ContainsFunc(d.bad, func(x flipped) bool { return x.f == f && x.n == n && x.bit/8 < int64(len(n.data)) })
}

// listing is for messages: names and sizes.
func (d *disk) listing() string {
	names, _ := d.files()
	return strings.Join(names, " ")
}
