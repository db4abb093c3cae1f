//go:build !laboratory

package faultinject

import "github.com/cockroachdb/pebble/v2/vfs"

// Planted reports whether the bug is planted: never, in this build.
func (Bug) Planted() bool { return false }

// KeepLog reports whether log segments are moved aside instead of removed: never, in this build.
func KeepLog() bool { return false }

// Failpoint reports whether a panic comes from a failpoint: never, in this build.
func Failpoint(any) bool { return false }

// FS returns fs.
func FS(fs vfs.FS) vfs.FS { return fs }

// KillBefore does nothing in this build.
func KillBefore(string) {}
