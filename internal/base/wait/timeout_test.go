package wait

import (
	"context"
	"net/http/httptrace"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeoutExcludesOnlyTheLookup(t *testing.T) {
	t.Parallel()
	for lookup, want := range map[time.Duration]time.Duration{0: 3 * time.Second, 5 * time.Second: 8 * time.Second, time.Hour: 19 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			ctx, cancel := WithTimeout(t.Context(), 3*time.Second, "member.test:2379")
			defer cancel()
			child, stop := context.WithCancel(ctx)
			defer stop()
			_ = For(ctx, time.Second)
			trace := httptrace.ContextClientTrace(ctx)
			trace.DNSStart(httptrace.DNSStartInfo{})
			_ = For(ctx, lookup)
			trace.DNSDone(httptrace.DNSDoneInfo{})
			<-child.Done()
			if got := time.Since(start); got != want || child.Err() != context.DeadlineExceeded {
				t.Errorf("with a lookup of %v: %v after %v, want the deadline after %v", lookup, child.Err(), got, want)
			}
		})
	}
}
