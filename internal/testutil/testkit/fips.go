package testkit

import (
	"crypto/fips140"
	"testing"
	"testing/cryptotest"
)

// RandomWithFakeClock lets a sequential test use crypto/rand in a synctest bubble.
//
// In FIPS mode, Go seeds its random number generators from the jitter of the clock, and panics if
// the clock does not advance. The test then uses a deterministic source instead.
func RandomWithFakeClock(t *testing.T) {
	if fips140.Enabled() {
		cryptotest.SetGlobalRandom(t, 1)
	}
}

// ParallelWithFakeClock replaces t.Parallel in a test that needs RandomWithFakeClock. The
// deterministic source is global, so the test runs sequentially in FIPS mode.
func ParallelWithFakeClock(t *testing.T) {
	if RandomWithFakeClock(t); !fips140.Enabled() {
		t.Parallel()
	}
}
