package seal

import (
	"bytes"
	"crypto/subtle"
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble stores small values, such as the name of the current MANIFEST, in the names of empty files
// called marker.NAME.COUNTER.VALUE. A sealed marker is an empty format 1 object that is bound to
// that name.
const (
	markerSize     = preambleSize + tagSize
	manifestMarker = "manifest"
)

// checkMarkers returns names without the markers that a crash left unfinished.
func (s *FS) checkMarkers(dir string, names []string) ([]string, error) {
	kept := names[:0:0]
	tables, have := "", map[string]bool{manifestMarker: false} // whether a complete marker exists, by NAME
	for _, name := range names {
		if k, c := classify(name); k != kindMarker {
			if k == kindObject && c == classTable {
				tables = name
			}
			kept = append(kept, name)
			continue
		}
		whole, err := s.checkMarker(s.inner.PathJoin(dir, name))
		if err != nil {
			return nil, err
		}
		if whole {
			kept = append(kept, name)
		}
		of, _, _ := strings.Cut(strings.TrimPrefix(name, "marker."), ".")
		have[of] = have[of] || whole
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if tables == "" || s.tableDirs[s.inner.PathDir(s.inner.PathJoin(dir, tables))] {
		return kept, nil
	}
	// Pebble syncs its markers before creating the first table, and removes a marker only after its
	// successor is durable.
	if !have[manifestMarker] { // Pebble would create a new, empty database
		return nil, corruptAt(ErrTampered, dir, 0, "the directory contains the table %s, but the marker that names the MANIFEST is missing", tables)
	}
	for of, whole := range have {
		if !whole {
			return nil, corruptAt(ErrTampered, dir, 0, "the directory contains the table %s, but no complete marker.%s", tables, of)
		}
	}
	return kept, nil
}

// checkMarker reports whether the marker at path is complete. After a crash that occurs before the
// sync, a marker may be empty, be truncated, or end in zeros. If a marker is incomplete, the
// previous marker still exists.
func (s *FS) checkMarker(path string) (whole bool, err error) {
	sf, err := s.resolve("read", path)
	if err != nil {
		return false, err
	}
	f, err := s.inner.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return false, err
	}
	if info.Size() < markerSize {
		return false, nil
	}
	r, err := openObject(s.ring, f, sf.path, sf.place, sf.class)
	if err == nil {
		if r.size != 0 {
			return false, corruptAt(ErrTampered, path, preambleSize, "the marker is not empty")
		}
		return true, nil
	}
	var tag [tagSize]byte
	if _, readErr := f.ReadAt(tag[:], preambleSize); readErr != nil {
		return false, readErr
	}
	if info.Size() == markerSize && tornTag(r, tag) && !errors.Is(err, ErrRolledBack) {
		return false, nil
	}
	return false, err
}

// tornTag reports whether tag is a prefix of the marker's correct tag followed by zeros. r is nil
// if the marker's key is unknown.
func tornTag(r *chunkReader, tag [tagSize]byte) bool {
	written := bytes.TrimRight(tag[:], "\x00")
	if len(written) == 0 || r == nil {
		return len(written) == 0
	}
	var nonce [nonceSize]byte
	r.key.nonce(&nonce, 0)
	return subtle.ConstantTimeCompare(written, r.key.aead.Seal(nil, nonce[:], nil, nil)[:len(written)]) == 1
}
