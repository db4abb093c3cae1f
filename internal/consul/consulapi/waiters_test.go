package consulapi

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestBlockingQueryEndsWithItsClient(t *testing.T) {
	t.Parallel()
	l := start(t, nil)
	l.ok("PUT", "/v1/agent/service/register", `{"Name":"web"}`)
	hash := l.get("/v1/agent/service/web").header.Get("X-Consul-Contenthash")

	awaitBlocked := func(path string, want int) {
		t.Helper()
		testkit.Eventually(t, "blocking queries for "+path, func() error {
			l.api.waiters.mu.Lock()
			defer l.api.waiters.mu.Unlock()
			if got := l.api.waiters.all; got != want {
				return fmt.Errorf("got %d, want %d", got, want)
			}
			return nil
		})
	}

	for _, path := range []string{
		"/v1/kv/x?index=1000000",
		"/v1/health/service/web?index=1000000",
		"/v1/health/state/any?index=1000000&node-meta=rack:a",
		"/v1/event/list?index=1",
		"/v1/agent/service/web?hash=" + hash,
	} {
		for _, body := range []string{"", "{}"} { // some libraries send a body with every request
			ctx, leave := context.WithCancel(t.Context())
			r, err := http.NewRequestWithContext(ctx, http.MethodGet, l.url+path, strings.NewReader(body))
			testkit.Check(t, err)
			go func() {
				if response, err := http.DefaultClient.Do(r); err == nil {
					response.Body.Close()
				}
			}()

			awaitBlocked(path, 1)
			leave()
			awaitBlocked(path, 0)
		}
	}
}

// TestJitter: waits differ, and leave half of Consul's sixteenth for the network.
func TestJitter(t *testing.T) {
	t.Parallel()
	a := &API{o: Options{Rand: rand.NewChaCha8([32]byte{})}}
	const wait = 800 * time.Millisecond
	seen := map[time.Duration]bool{}
	for range 1000 {
		got := a.jittered(wait)
		if seen[got] = true; got < wait || got > wait+wait/32 {
			t.Fatalf("%v", got)
		}
	}
	if len(seen) < 900 {
		t.Errorf("%d different waits", len(seen))
	}
}
