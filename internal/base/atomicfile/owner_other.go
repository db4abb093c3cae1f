//go:build !unix

package atomicfile

import "io/fs"

// Owner reports that files have no numeric owner on this platform.
func Owner(fs.FileInfo) (uid, gid int, ok bool) { return 0, 0, false }
