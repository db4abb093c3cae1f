//go:build !linux

package datadir

// Mounts accepts every location, because mount information is not available on this system.
func Mounts(data, keys string) (apart, lost bool, err error) { return false, false, nil }
