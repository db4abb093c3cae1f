//go:build !linux

package loadgen

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// sleeper sleeps with the precision of Go's timers.
type sleeper struct{}

func newSleeper() *sleeper { return &sleeper{} }
func (*sleeper) close()    {}

// sleep blocks until d has elapsed or ctx is done.
func (*sleeper) sleep(ctx context.Context, d time.Duration) { wait.For(ctx, d) }
