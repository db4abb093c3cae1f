//go:build !unix

package cli

// setPrivateUmask does nothing on systems where files inherit the access rules of their directory.
func setPrivateUmask() {}
