//go:build !unix

package cli

// keepPrivate does nothing on systems where files inherit the access rules of their directory.
func keepPrivate() {}
