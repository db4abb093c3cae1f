//go:build !linux

package cli

// keepOutOfDumps does nothing on this platform. docs/SECURITY.md explains how to disable core dumps
// on the host.
func keepOutOfDumps() {}
