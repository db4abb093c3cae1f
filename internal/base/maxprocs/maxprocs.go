// Package maxprocs keeps one of the Go runtime's processors available for requests.
//
// If background jobs that never block occupy all processors, the runtime polls the network and
// preempts a job only every 10 ms, so each step of a request waits that long. With one more
// processor, the kernel schedules the threads instead, and prefers a thread that has slept.
package maxprocs

import (
	"context"
	"os"
	"runtime"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/base/wait"
)

// Jobs counts the background jobs of a process.
type Jobs struct {
	count   atomic.Int32
	changed chan struct{}
}

// NewJobs returns a counter that has no effect until KeepSpare is called.
func NewJobs() *Jobs { return &Jobs{changed: make(chan struct{}, 1)} }

// Add records that n jobs have begun, or have ended if n is negative. It does not block, and j may
// be nil.
func (j *Jobs) Add(n int32) {
	if j != nil {
		j.count.Add(n)
		wait.Signal(j.changed)
	}
}

// Processors returns the number of jobs that can run at a time and still leave a processor for
// requests. It must be called before KeepSpare.
func Processors() int {
	if fixed() {
		return max(runtime.GOMAXPROCS(0)-1, 1)
	}
	return runtime.GOMAXPROCS(0)
}

func fixed() bool { return os.Getenv("GOMAXPROCS") != "" }

// KeepSpare keeps GOMAXPROCS above the number of jobs until stop is called, unless the environment
// sets GOMAXPROCS.
func (j *Jobs) KeepSpare() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	if !fixed() {
		running.Go(func() { j.run(ctx) })
	}
	return func() {
		cancel()
		running.Wait()
	}
}

func (j *Jobs) run(ctx context.Context) {
	defer runtime.SetDefaultGOMAXPROCS()
	for usual := 0; ; { // usual is 0 while the default applies, which follows the CPU limit
		select {
		case <-ctx.Done():
			return
		case <-j.changed:
		}
		switch n := int(j.count.Load()); {
		case n >= runtime.GOMAXPROCS(0):
			if before := runtime.GOMAXPROCS(n + 1); usual == 0 {
				usual = before
			}
		case n < usual:
			runtime.SetDefaultGOMAXPROCS()
			usual = 0
		}
	}
}
