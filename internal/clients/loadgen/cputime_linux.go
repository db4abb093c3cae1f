package loadgen

import (
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime returns the total user and system CPU time of a process, with nanosecond resolution. The
// value in /proc has a resolution of 10 ms, which is too coarse: a light load uses only about 200
// ms of CPU per second. The clock ID is derived from the process ID.
func cpuTime(pid int) (time.Duration, bool) {
	const ofProcess = 2 // CPUCLOCK_SCHED for the whole process
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|ofProcess), &ts); err != nil {
		return 0, false
	}
	return time.Duration(ts.Nano()), true
}
