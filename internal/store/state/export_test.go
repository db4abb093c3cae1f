package state

import "slices"

// Removed reports whether a member with this id was removed from the cluster. Such an id is never used again.
func (m *Machine) Removed(id uint64) bool {
	_, ok := slices.BinarySearch(m.cluster.Load().removed, id)
	return ok
}
