package gctune

import (
	"runtime"
	"runtime/metrics"
	"testing"
	"testing/synctest"
	"time"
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
		synctest.Test(t, func(t *testing.T) {
			live := x.live()
			runtime.GC()
			defer Pace()()
			<-time.After(2 * period)
			set := []metrics.Sample{{Name: "/gc/gogc:percent"}}
			metrics.Read(set)
			if got := set[0].Value.Uint64(); got < x.least || got > x.most {
				t.Errorf("%s: %d %%", x.name, got)
			}
			runtime.KeepAlive(live)
		})
	}
}
