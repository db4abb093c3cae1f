package replica

import "errors"

// Rebuild makes another first state for a member that has never run, in the place of the present one. build is called as by Create. After
// a crash the member has the one or the other.
func (s *Store) Rebuild(build func(stateDir string) error) error {
	former := s.StateDir()
	next := s.marker
	next.state++
	if err := errors.Join(s.fs.RemoveAll(s.stateDir(next.state)), build(s.stateDir(next.state)), syncDir(s.fs, s.dir)); err != nil {
		return err
	}
	if err := s.writeMarker(next); err != nil {
		return err
	}
	return s.fs.RemoveAll(former)
}
