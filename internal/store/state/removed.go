package state

import "slices"

// RemovedMembers returns the sorted IDs of the members that were removed from the cluster.
func (m *Machine) RemovedMembers() []uint64 { return slices.Clone(m.cluster.Load().removed) }
