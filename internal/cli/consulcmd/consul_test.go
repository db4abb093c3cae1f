package consulcmd

import (
	"context"
	"errors"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// TestSecondSignal: only a second signal stops an agent before it has left its cluster and closed everything.
func TestSecondSignal(t *testing.T) {
	closed := errors.New("closed")
	for _, c := range []struct {
		signal os.Signal
		after  time.Duration
		waits  bool
	}{{syscall.SIGTERM, time.Millisecond, true}, {syscall.SIGHUP, 2 * time.Second, true}, {syscall.SIGINT, 2 * time.Second, false}} {
		synctest.Test(t, func(t *testing.T) {
			signals, done := make(chan os.Signal, 1), make(chan error, 1)
			time.AfterFunc(c.after, func() { signals <- c.signal })
			time.AfterFunc(3*time.Second, func() { done <- closed })
			if err := awaitStop(context.Background(), done, signals); errors.Is(err, closed) != c.waits {
				t.Errorf("%v after %v: %v", c.signal, c.after, err)
			}
		})
	}
}
