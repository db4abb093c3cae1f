// Package memlimit finds out how much memory the process may use, so that caches can take a share.
//
// It only reads the limits, and sets none. A limit that cannot be read counts as absent.
package memlimit

import (
	"math"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// Bytes returns the lowest of GOMEMLIMIT and the limits of the process's cgroups, or 0 if there is
// none.
func Bytes() int64 { return lowest(debug.SetMemoryLimit(-1), memlimit.FromCgroup) }

// lowest combines the runtime's limit, which is math.MaxInt64 if it is unset, with the cgroup's.
func lowest(limit int64, cgroup memlimit.Provider) int64 {
	if n, err := cgroup(); err == nil && n < uint64(limit) {
		return int64(n)
	}
	if limit == math.MaxInt64 {
		return 0
	}
	return limit
}
