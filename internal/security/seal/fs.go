package seal

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/layout"
)

// FS is the encrypting file system that Pebble runs on. FS encrypts all data that Pebble writes to
// the inner file system, in a format chosen by file name. An unrecognized name is an error and
// never results in plaintext.
//
// FS implements every method explicitly. If FS embedded the inner file system, a method added by a
// later Pebble release would write plaintext.
type FS struct {
	inner vfs.FS // base, guarded
	base  vfs.FS
	ring  *Keyring
	root  string

	mu        sync.Mutex
	tableDirs map[string]bool // directories where this FS created tables; Pebble lists them before their markers exist
}

var _ vfs.FS = (*FS)(nil)

// NewFS returns an encrypting view of inner. Files must be under root, which is the keyring's
// directory or a subdirectory of it. Each file is bound to its path relative to the keyring's
// directory, so it cannot be decrypted after being moved or renamed.
func NewFS(inner vfs.FS, ring *Keyring, root string) *FS {
	return &FS{inner: ring.Guard(inner), base: inner, ring: ring, root: root, tableDirs: map[string]bool{}}
}

// kind determines how a file is sealed.
type kind uint8

const (
	kindUnknown kind = iota
	kindLock         // empty and unencrypted; used only for locking
	kindObject       // format 1
	kindMarker       // empty format 1 file whose name carries the data
	kindStream       // format 2
)

// classify returns the kind and class of a Pebble file, given its base name.
func classify(base string) (kind, class) {
	switch {
	case base == layout.Lock:
		return kindLock, 0
	case strings.HasPrefix(base, "MANIFEST-") && allDigits(base[len("MANIFEST-"):]):
		return kindStream, classManifest
	case strings.HasPrefix(canonicalBase(base), "OPTIONS-") && allDigits(canonicalBase(base)[len("OPTIONS-"):]):
		return kindObject, classSmall
	case strings.HasPrefix(base, "marker."):
		return kindMarker, classSmall
	}
	stem, ext, _ := strings.Cut(base, ".")
	switch {
	case (ext == "sst" || ext == "blob") && allDigits(stem):
		return kindObject, classTable
	case ext == "log" && allDigits(strings.Replace(stem, "-", "", 1)):
		return kindStream, classWAL
	}
	return kindUnknown, 0
}

// sealedFile holds the properties that FS derives from a file's path.
type sealedFile struct {
	path  string
	place string
	kind  kind
	class class
}

func (s *FS) resolve(op, name string) (sealedFile, error) {
	if _, ok := placeBelow(s.root, name); !ok {
		return sealedFile{}, fmt.Errorf("%s %s: the path is outside the encrypted directory %s", op, name, s.root)
	}
	place, err := s.ring.place(name)
	if err != nil {
		return sealedFile{}, err
	}
	k, c := classify(s.inner.PathBase(name))
	if k == kindUnknown {
		return sealedFile{}, fmt.Errorf("%s %s: no encryption format is defined for this file name", op, name)
	}
	return sealedFile{path: name, place: place, kind: k, class: c}, nil
}

// Create creates a sealed file, replacing any existing file with that name.
func (s *FS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	sf, err := s.resolve("create", name)
	if err != nil {
		return nil, err
	}
	if sf.kind == kindLock {
		return nil, fmt.Errorf("create %s: a lock file can only be locked", name)
	}
	f, err := s.inner.Create(name, category)
	if err != nil {
		return nil, err
	}
	if sf.kind == kindStream {
		w, err := newStreamWriter(s.ring, f, sf.path, sf.place, sf.class, StreamOptions{}, 0)
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		w.write = func(frame []byte, _ int64) error { _, err := f.Write(frame); return err }
		if err := w.start(StreamOptions{}, 0); err != nil {
			return nil, errors.Join(err, w.Close())
		}
		file := &streamFile{path: sf.path, w: w}
		s.ring.track(func(o *openFiles) { o.streams[sf.place] = file })
		return file, nil
	}
	w, err := newObjectWriter(s.ring, f, sf.path, sf.place, sf.class)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if sf.class == classTable {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.tableDirs[s.inner.PathDir(name)] = true
	}
	return &objectFile{w: w, marker: sf.kind == kindMarker}, nil
}

// Link always fails, because a sealed file is bound to its path. When Link fails, Pebble falls back
// to copying the file, and the copy is sealed for its new path.
func (s *FS) Link(oldname, newname string) error {
	if _, err := s.resolve("link", oldname); err != nil {
		return err
	}
	if _, err := s.resolve("link", newname); err != nil {
		return err
	}
	return fmt.Errorf("link %s to %s: %w: an encrypted file is bound to its path", oldname, newname, vfs.ErrUnsupported)
}

// Open opens a sealed file for reading. Open authenticates the header, the key commitment and the
// length before returning. A stream is verified in full.
func (s *FS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	sf, err := s.resolve("open", name)
	if err != nil {
		return nil, err
	}
	if sf.kind == kindLock {
		return nil, fmt.Errorf("open %s: a lock file can only be locked", name)
	}
	if sf.kind == kindStream {
		return s.openStreamFile(sf)
	}
	open := func() (vfs.File, *chunkReader, error) {
		f, err := s.inner.Open(name, opts...)
		if err != nil {
			return nil, nil, err
		}
		r, err := openObject(s.ring, f, sf.path, sf.place, sf.class)
		if err != nil {
			return nil, nil, errors.Join(err, f.Close())
		}
		return f, r, nil
	}
	f, r, err := open()
	if err != nil {
		return nil, err
	}
	file := &readFile{inner: f, name: name, src: r, size: r.size, physical: objectOffset}
	if slices.Contains(opts, vfs.SequentialReadsOption) {
		file.src = &readAhead{src: r}
	} else if sf.class == classTable {
		file.ring, file.open = s.ring, open
		s.ring.track(func(o *openFiles) { o.readers[file] = sf.place })
	}
	return file, nil
}

// OpenReadWrite always fails, because sealed files cannot be modified in place.
func (s *FS) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	return nil, fmt.Errorf("open %s for reading and writing: %w: encrypted files cannot be modified in place", name, vfs.ErrUnsupported)
}

// OpenDir opens a directory for syncing.
func (s *FS) OpenDir(name string) (vfs.File, error) { return s.inner.OpenDir(name) }

// Remove removes a file or an empty directory under root. It refuses to remove the keyring.
func (s *FS) Remove(name string) error {
	if err := s.removable("remove", name); err != nil {
		return err
	}
	return s.inner.Remove(name)
}

// RemoveAll recursively removes a file or directory under root. It refuses to remove the keyring.
func (s *FS) RemoveAll(name string) error {
	if err := s.removable("remove", name); err != nil {
		return err
	}
	return s.inner.RemoveAll(name)
}

func (s *FS) removable(op, name string) error {
	if _, ok := placeBelow(s.root, name); !ok {
		return fmt.Errorf("%s %s: the path is outside the encrypted directory %s", op, name, s.root)
	}
	clean := path.Clean(filepath.ToSlash(name))
	if ring := path.Clean(filepath.ToSlash(s.ring.path)); clean == ring || strings.HasPrefix(ring, clean+"/") {
		return fmt.Errorf("%s %s: this would remove the keyring", op, name)
	}
	return nil
}

// Rename renames a file, but only to the name that it was sealed for. Only temporary.N.dbtmp files
// are sealed for a name other than their own.
func (s *FS) Rename(oldname, newname string) error {
	from, err := s.resolve("rename", oldname)
	if err != nil {
		return err
	}
	to, err := s.resolve("rename", newname)
	if err != nil {
		return err
	}
	if from.place != to.place || from.kind != to.kind {
		return fmt.Errorf("rename %s to %s: %w: an encrypted file is bound to its path", oldname, newname, vfs.ErrUnsupported)
	}
	return s.inner.Rename(oldname, newname)
}

// ReuseForWrite creates newname and removes oldname, because a sealed file cannot reuse the
// contents of another file.
func (s *FS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if _, err := s.resolve("reuse", oldname); err != nil {
		return nil, err
	}
	if _, err := s.inner.Stat(oldname); err != nil {
		return nil, err
	}
	f, err := s.Create(newname, category)
	if err != nil {
		return nil, err
	}
	if err := s.Remove(oldname); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// MkdirAll creates directories. Directory names are not encrypted.
func (s *FS) MkdirAll(dir string, perm os.FileMode) error { return s.inner.MkdirAll(dir, perm) }

// Lock locks a file named LOCK, which is the only unencrypted file.
func (s *FS) Lock(name string) (io.Closer, error) {
	sf, err := s.resolve("lock", name)
	if err != nil {
		return nil, err
	}
	if sf.kind != kindLock {
		return nil, fmt.Errorf("lock %s: only a file named %s can be locked", name, layout.Lock)
	}
	return s.inner.Lock(name)
}

// List returns the entries of a directory. Markers are authenticated, because marker names encode
// data. Markers left incomplete by a crash are omitted. List returns an error if a marker is
// forged, or if the directory has tables but no MANIFEST marker.
func (s *FS) List(dir string) ([]string, error) {
	names, err := s.inner.List(dir)
	if err != nil {
		return nil, err
	}
	return s.checkMarkers(dir, names)
}

// Stat returns file information with the plaintext size.
func (s *FS) Stat(name string) (vfs.FileInfo, error) {
	info, err := s.inner.Stat(name)
	if err != nil || info.IsDir() {
		return info, err
	}
	sf, err := s.resolve("stat", name)
	if err != nil {
		return nil, err
	}
	switch sf.kind {
	case kindLock:
		return info, nil
	case kindStream:
		f, err := s.openStreamFile(sf)
		if err != nil {
			return nil, err
		}
		info, err := f.Stat()
		return info, errors.Join(err, f.Close())
	}
	size, ok := plainSize(info.Size() - preambleSize)
	if !ok {
		return nil, corruptAt(ErrCorrupt, name, info.Size(), "the file is truncated, or was never finished")
	}
	return sizedInfo{FileInfo: info, size: size}, nil
}

// PathBase returns the last element of a path.
func (s *FS) PathBase(p string) string { return s.inner.PathBase(p) }

// PathJoin joins path elements.
func (s *FS) PathJoin(elem ...string) string { return s.inner.PathJoin(elem...) }

// PathDir returns all but the last element of a path.
func (s *FS) PathDir(p string) string { return s.inner.PathDir(p) }

// GetDiskUsage returns the disk usage of the underlying device.
func (s *FS) GetDiskUsage(p string) (vfs.DiskUsage, error) { return s.inner.GetDiskUsage(p) }

// Unwrap returns the inner file system. Pebble calls Unwrap to find the operating system's file
// system.
func (s *FS) Unwrap() vfs.FS { return s.base }

// sizedInfo wraps the FileInfo of an inner file to report the plaintext size.
type sizedInfo struct {
	vfs.FileInfo
	size int64
}

func (i sizedInfo) Size() int64 { return i.size }
