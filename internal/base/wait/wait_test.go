package wait

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
		defer cancel()
		start := time.Now()
		if !For(ctx, time.Minute) || time.Since(start) != time.Minute {
			t.Errorf("the first pause ended after %v", time.Since(start))
		}
		if For(ctx, time.Minute) || time.Since(start) != 90*time.Second {
			t.Errorf("the second pause ended after %v", time.Since(start))
		}
		if For(ctx, 0) {
			t.Error("a context that is done counts as alive")
		}
	})
}
