package gctune

import (
	"fmt"
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestPace: memory without pointers allows little garbage, memory with pointers as much as by default, and GOGC is obeyed.
func TestPace(t *testing.T) {
	const size = 128 << 20
	for _, x := range []struct {
		name, gogc  string
		live        func() any
		least, most uint64
	}{
		{"little", "", func() any { return nil }, maxPercent, maxPercent},
		{"a cache", "", func() any { return make([]byte, size) }, minPercent, minPercent},
		{"pointers", "", func() any { return make([]*byte, size/8) }, 90, 110},
		{"GOGC", "100", func() any { return make([]byte, size) }, 100, 100},
	} {
		t.Setenv("GOGC", x.gogc)
		stop := Pace()
		reached := func(least, most uint64) {
			set := []metrics.Sample{{Name: "/gc/gogc:percent"}}
			testkit.Eventually(t, "GOGC suits "+x.name, func() error {
				runtime.GC()
				metrics.Read(set)
				if got := set[0].Value.Uint64(); got < least || got > most {
					return fmt.Errorf("got %d, want %d to %d", got, least, most)
				}
				return nil
			})
		}
		if x.gogc == "" {
			reached(maxPercent, maxPercent)
		}
		live := x.live()
		reached(x.least, x.most)
		runtime.KeepAlive(live)
		stop()
		reached(100, 100)
	}
}

func TestNextCollection(t *testing.T) {
	next := nextCollection()
	runtime.GC()
	<-next
}

func TestAllowanceFollowsAllocationRate(t *testing.T) {
	for _, x := range []struct {
		name                string
		previous, allocated uint64
		elapsed             time.Duration
		want                uint64
	}{
		{"a burst", quietGarbage, 25 << 20, period, busyGarbage},
		{"a steady rate", 10 << 20, 5 << 20, time.Second, 10 << 20},
		{"an idle minute", busyGarbage, busyGarbage, time.Minute, quietGarbage},
		{"no elapsed time", busyGarbage, 0, 0, busyGarbage},
	} {
		if got := allowance(x.previous, x.allocated, x.elapsed); got != x.want {
			t.Errorf("after %s, the allowance is %d, want %d", x.name, got, x.want)
		}
	}
}
