package node

import (
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

// TestReserve: the report contains the reserve in force, also if none is configured.
func TestReserve(t *testing.T) {
	t.Parallel()
	c := config.Server()
	for set, want := range map[int64]int64{0: 128 << 20, 5: 5, -1: -1} {
		if c.Limits.ReserveBytes = set; reserveOf(c) != want {
			t.Errorf("%d: %d, want %d", set, reserveOf(c), want)
		}
	}
}
