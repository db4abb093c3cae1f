package loadgen

import (
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime returns the CPU time of a process since its start, user and system together, in nanoseconds. The value in /proc has a resolution of a
// hundredth of a second, which is too coarse: it is a twentieth of what a cheap load uses in a second. The id of a process determines the id of
// its clock.
func cpuTime(pid int) (time.Duration, bool) {
	const ofProcess = 2 // CPUCLOCK_SCHED, not for one thread
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|ofProcess), &ts); err != nil {
		return 0, false
	}
	return time.Duration(ts.Nano()), true
}
