package replica

import (
	"errors"

	"holdfast.dev/holdfast/internal/security/seal"
)

// Rebuild replaces the initial state of a member that has never run. It calls build in the same way
// as Create. After a crash, the member has either the old or the new state.
func (s *Store) Rebuild(build func(stateDir string) error) error {
	previous := s.StateDir()
	next := s.marker
	next.state++
	if err := errors.Join(s.fs.RemoveAll(s.stateDir(next.state)), build(s.stateDir(next.state)), seal.SyncDir(s.fs, s.dir)); err != nil {
		return err
	}
	if err := s.writeMarker(next); err != nil {
		return err
	}
	return s.fs.RemoveAll(previous)
}
