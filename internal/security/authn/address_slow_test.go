package authn

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// slowNames never answers a reverse lookup, and answers a forward lookup after a delay.
type slowNames time.Duration

func (slowNames) LookupAddr(ctx context.Context, _ string) ([]string, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (d slowNames) LookupHost(ctx context.Context, _ string) ([]string, error) {
	if !wait.For(ctx, time.Duration(d)) {
		return nil, ctx.Err()
	}
	return []string{"10.0.0.1"}, nil
}

func TestAddressCheckOutlastsADeadNameServer(t *testing.T) {
	for _, c := range []struct {
		delay    time.Duration
		from     string
		accepted bool
	}{{5 * time.Second, "10.0.0.1", true}, {5 * time.Second, "10.0.0.2", false}, {time.Hour, "10.0.0.1", false}} {
		synctest.Test(t, func(t *testing.T) {
			a, start := &addressChecker{resolver: slowNames(c.delay)}, time.Now()
			err := a.resolve(t.Context(), c.from, []string{"m1.example.com"})
			if (err == nil) != c.accepted || time.Since(start) >= handshakeTimeout {
				t.Errorf("%+v: got %v after %v", c, err, time.Since(start))
			}
		})
	}
}
