//go:build !unix

package cmdutil

// OwnerOf reports that files have no numeric owner on this platform.
func OwnerOf(string) (uid int, ok bool) { return 0, false }
