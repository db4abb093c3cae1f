package datadir

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/seal"
)

const (
	awaitFirst    = 250 * time.Millisecond
	awaitLongest  = 4 * time.Second
	awaitLogEvery = 30 * time.Second
)

// Await calls open until it no longer fails because a key provider is unavailable, or until ctx is
// done. A server uses Await, because its provider may start after it.
func Await[T any](ctx context.Context, log *slog.Logger, open func() (T, error)) (T, error) {
	var logged time.Time
	for pause := awaitFirst; ; pause = min(2*pause, awaitLongest) {
		v, err := open()
		if !errors.Is(err, seal.ErrUnavailable) {
			if err == nil && !logged.IsZero() {
				log.Info("the key provider is available; continuing to start")
			}
			return v, err
		}
		if time.Since(logged) >= awaitLogEvery {
			logged = time.Now()
			log.Warn("waiting for the key provider; the data directory cannot be opened without it", "error", err, "hint", fault.From(err).Hint,
				"alternative", "start with a recovery code (--seal-kek recovery-file:PATH) or another key that has a slot")
		}
		if !wait.For(ctx, pause) {
			return v, errors.Join(ctx.Err(), err)
		}
	}
}
