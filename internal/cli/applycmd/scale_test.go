package applycmd

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// The test is not parallel, because it reads the statistics of the process.
func TestPlanAllocatesLinearly(t *testing.T) {
	perSubject := func(n int) uint64 {
		var text strings.Builder
		text.WriteString("subjects:\n")
		for i := range n {
			fmt.Fprintf(&text, "  s%d: {etcd-rw: [/s/]}\n", i)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		p, err := planOf(text.String())
		runtime.ReadMemStats(&after)
		if err != nil || len(p.steps) != n {
			t.Fatalf("want a plan with %d steps: %v", n, err)
		}
		return (after.TotalAlloc - before.TotalAlloc) / uint64(n)
	}
	if small, large := perSubject(100), perSubject(1000); large > 2*small {
		t.Errorf("a subject allocates %d bytes among 1000, but %d among 100", large, small)
	}
}
