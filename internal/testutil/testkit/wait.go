package testkit

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Patience is how long a test waits for something that is expected to happen. It is not an
// assertion about time, so it allows for a heavily loaded machine.
const Patience = 2 * time.Minute

type permanent struct{ error }

// Permanent marks an error after which Poll must not try again.
func Permanent(err error) error { return permanent{err} }

// Poll calls probe until it returns nil. It returns the last error when that error is Permanent,
// limit has passed or ctx is done. The interval grows with the time that has passed, so that quick
// events are noticed early and long waits use little CPU time. Poll works in a synctest bubble.
func Poll(ctx context.Context, limit time.Duration, probe func() error) error {
	return poll(ctx, limit, probe, func(waited time.Duration) time.Duration {
		return min(time.Millisecond+waited/8, 200*time.Millisecond)
	})
}

// PollSlowly is like Poll, for a probe that is expensive, such as one that runs a command.
func PollSlowly(ctx context.Context, limit time.Duration, probe func() error) error {
	return poll(ctx, limit, probe, func(waited time.Duration) time.Duration {
		return min(150*time.Millisecond+waited/2, time.Second)
	})
}

func poll(ctx context.Context, limit time.Duration, probe func() error, interval func(waited time.Duration) time.Duration) error {
	for began := time.Now(); ; {
		err := probe()
		if p, ok := errors.AsType[permanent](err); ok || err == nil {
			return p.error
		}
		waited := time.Since(began)
		if waited >= limit {
			return fmt.Errorf("timed out after %s: %w", limit, err)
		}
		select {
		case <-time.After(interval(waited)):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}

// Eventually waits until probe returns nil. what describes the expected state.
func Eventually(t TB, what string, probe func() error) {
	t.Helper()
	if err := Poll(context.Background(), Patience, probe); err != nil {
		t.Fatalf("waiting until %s: %v", what, err)
	}
}

// Until waits until condition is true. what describes the expected state.
func Until(t TB, what string, condition func() bool) {
	t.Helper()
	Eventually(t, what, func() error {
		if !condition() {
			return errors.New("the condition is false")
		}
		return nil
	})
}
