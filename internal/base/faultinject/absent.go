//go:build !laboratory

package faultinject

import (
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Built reports whether this is a fault injection build.
const Built = false

// Planted reports whether the bug is enabled. It always returns false in this build.
func (Bug) Planted() bool { return false }

// KeepLog reports whether trimmed log segments are retained. It always returns false in this build.
func KeepLog() bool { return false }

// Failpoint reports whether a panic came from a failpoint. It always returns false in this build.
func Failpoint(any) bool { return false }

// Skew returns the injected wall clock offset. It always returns zero in this build.
func Skew() time.Duration { return 0 }

// FS returns fs unchanged in this build.
func FS(fs vfs.FS) vfs.FS { return fs }

// KillBefore does nothing in this build.
func KillBefore(string) {}
