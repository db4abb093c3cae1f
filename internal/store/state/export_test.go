package state

import (
	"errors"
	"io"

	"slices"
)

// Removed reports whether a member with this id was removed from the cluster. Such an id is never used again.
func (m *Machine) Removed(id uint64) bool {
	_, ok := slices.BinarySearch(m.cluster.Load().removed, id)
	return ok
}

// WriteSnapshot writes the current state to w.
func (m *Machine) WriteSnapshot(w io.Writer) (SnapshotInfo, error) {
	s, err := m.NewSnapshot()
	if err != nil {
		return SnapshotInfo{}, err
	}
	err = s.Write(w)
	return s.info, errors.Join(err, s.Close())
}
