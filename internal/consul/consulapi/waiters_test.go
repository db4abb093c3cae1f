package consulapi

import (
	"math/rand/v2"
	"testing"
	"time"
)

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
