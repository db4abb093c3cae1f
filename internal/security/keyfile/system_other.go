//go:build !unix

package keyfile

import "io/fs"

// TryLock locks nothing on this system.
func (File) TryLock() (unlock func(), ok bool) { return func() {}, true }

// ChownLike does nothing on this system.
func ChownLike(uintptr, fs.FileInfo) error { return nil }
