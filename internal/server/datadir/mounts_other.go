//go:build !linux

package datadir

// Mounts knows nothing about mounts on this system, so every place is accepted.
func Mounts(data, keys string) (apart, lost bool, err error) { return false, false, nil }
