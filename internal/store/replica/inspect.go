package replica

import (
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/seal"
)

// This file finds what would prevent the next start of a member. It modifies nothing.

// ReadStateDir returns the directory of the valid state in the data directory dir.
func ReadStateDir(fs vfs.FS, dir string, ring *seal.Keyring) (string, error) {
	m, err := readMarker(logLocation{fs, dir, ring})
	return fs.PathJoin(dir, stateName(m.state)), err
}

// CheckStopped returns ErrRolledBack if the log in the data directory dir lacks segments, or does not
// continue a state that has applied the given index.
func CheckStopped(fs vfs.FS, dir string, ring *seal.Keyring, applied uint64) (err error) {
	at := logLocation{fs, dir, ring}
	m, err := readMarker(at)
	if err != nil {
		return err
	}
	if err := m.checkState(fs, dir); err != nil {
		return err
	}
	if _, err := m.segments(fs, fs.PathJoin(dir, layout.Log)); err != nil {
		return err
	}
	d, err := readDump(at)
	if err != nil {
		return err
	}
	l := &raftLog{last: d.last()}
	for _, p := range d.pieces {
		if p.reader == nil {
			l.start.index = p.to
		}
	}
	return errors.Join(l.check(applied), d.close())
}

// MissingFiles returns the paths of the marker and of the log segments that have been deleted. A
// running member does not notice that, because it keeps the segments open.
func (s *Store) MissingFiles() []string {
	needed := func() []string {
		s.log.mu.Lock()
		defer s.log.mu.Unlock()
		paths := []string{s.path(layout.Current)}
		for _, segment := range s.log.segments {
			paths = append(paths, segment.path)
		}
		return paths
	}
	return slices.DeleteFunc(needed(), func(path string) bool {
		_, err := s.fs.Stat(path)
		return !isNotExist(err) || !slices.Contains(needed(), path) // the log may just have been truncated
	})
}
