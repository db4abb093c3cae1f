//go:build !unix

package datadir

import "io/fs"

func chownLike(uintptr, fs.FileInfo) error { return nil }
