//go:build !linux

package cli

// disableCoreDumps does nothing on this platform. docs/SECURITY.md explains how to disable core
// dumps on the host.
func disableCoreDumps() {}
