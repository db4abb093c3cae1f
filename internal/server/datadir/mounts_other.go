//go:build !linux

package datadir

// Mounts accepts every location, because mount information is not available on this system.
func Mounts(data, key string) (Placement, error) { return Placement{}, nil }
