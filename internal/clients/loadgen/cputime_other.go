//go:build !linux

package loadgen

import "time"

// cpuTime is not supported on this system.
func cpuTime(int) (time.Duration, bool) { return 0, false }
