//go:build !laboratory

package faultinject

import "github.com/cockroachdb/pebble/v2/vfs"

// Planted reports whether the bug is enabled. It always returns false in this build.
func (Bug) Planted() bool { return false }

// KeepLog reports whether trimmed log segments are retained. It always returns false in this build.
func KeepLog() bool { return false }

// Failpoint reports whether a panic came from a failpoint. It always returns false in this build.
func Failpoint(any) bool { return false }

// FS returns fs unchanged in this build.
func FS(fs vfs.FS) vfs.FS { return fs }

// KillBefore does nothing in this build.
func KillBefore(string) {}
