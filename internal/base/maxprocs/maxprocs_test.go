package maxprocs

import (
	"fmt"
	"runtime"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestOneProcessorStaysAvailable(t *testing.T) {
	t.Setenv("GOMAXPROCS", "")
	runtime.SetDefaultGOMAXPROCS()
	usual := runtime.GOMAXPROCS(0)
	j := NewJobs()
	stop := j.KeepSpare()
	for _, n := range []int{usual, usual + 1, usual - 1, usual} {
		j.Add(int32(n) - j.count.Load())
		testkit.Until(t, fmt.Sprintf("%d jobs leave one processor", n), func() bool { return runtime.GOMAXPROCS(0) == n+1 })
	}
	stop()
	if got := runtime.GOMAXPROCS(0); got != usual {
		t.Errorf("got %d processors after the end, want %d", got, usual)
	}
}

func TestExplicitSettingIsKept(t *testing.T) {
	t.Setenv("GOMAXPROCS", "1")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	j := NewJobs()
	j.Add(2)
	j.KeepSpare()()
	if got := runtime.GOMAXPROCS(0); got != 1 {
		t.Errorf("got %d processors, want 1", got)
	}
}
