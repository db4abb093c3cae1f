//go:build !unix

package seal

import "io/fs"

// checkOwner does nothing on systems where files have no numeric owner.
func checkOwner(fs.FileInfo) error { return nil }

func owns(fs.FileInfo, int) bool { return false }

func maxKeyFileMode(fs.FileInfo, int) fs.FileMode { return 0o400 }
