package loadgen

import (
	"context"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// sleeper provides precise sleeps. Go timers fire up to 1 ms late on an idle machine, because the
// runtime's poller has millisecond resolution. That delay would dominate the latency of a fast
// server. A dedicated thread that sleeps in the kernel wakes only about 10 us late.
type sleeper struct{}

func newSleeper() *sleeper {
	runtime.LockOSThread()
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0) // reduce the timer slack from the default 50 us to 1 ns
	return &sleeper{}
}

func (*sleeper) close() {
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 0, 0, 0, 0) // 0 restores the default
	runtime.UnlockOSThread()
}

// sleep returns after d. It checks ctx every tenth of a second.
func (*sleeper) sleep(ctx context.Context, d time.Duration) {
	const slice = 100 * time.Millisecond
	for end := time.Now().Add(d); ctx.Err() == nil; {
		left := time.Until(end)
		if left <= 0 {
			return
		}
		ts := unix.NsecToTimespec(int64(min(left, slice)))
		_ = unix.Nanosleep(&ts, nil) // if a signal interrupts the sleep, the loop resumes it
	}
}
