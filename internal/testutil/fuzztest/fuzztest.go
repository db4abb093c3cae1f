// Package fuzztest provides the checks that fuzz targets apply to every decoder, beyond the absence
// of panics.
//
// It enforces memory and time limits per input and checks the quality of errors. Each fuzz target
// supplies its own inputs.
//
// The limits are far above what a decoder needs and far below what would harm a member. They are
// not meant to detect slow code. They catch decoders that allocate based on a declared size before
// the data has arrived, and work that grows faster than the input.
package fuzztest

import (
	"errors"
	"runtime/metrics"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

const (
	baseAllocLimit    = 4 << 20         // bytes that any call may allocate, for buffers, one-time tables and other goroutines
	allocLimitPerByte = 1 << 10         // additional bytes allowed per byte of input
	timeLimit         = 5 * time.Second // of CPU time, which does not depend on the load of the machine
)

func allocated() uint64 {
	s := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64()
}

// CPUTime returns the CPU time that this process has used.
func CPUTime(t testing.TB) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		t.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// Bounded calls decode and fails the test if it uses too much memory or time for an input of size
// bytes.
func Bounded(t testing.TB, size int, decode func()) {
	t.Helper()
	check := measure(t, size)
	decode()
	check()
}

// Limit applies the limits of Bounded to the rest of the test.
func Limit(t testing.TB, size int) {
	t.Helper()
	t.Cleanup(measure(t, size))
}

func measure(t testing.TB, size int) (check func()) {
	start, before := CPUTime(t), allocated()
	return func() {
		t.Helper()
		if got, limit := allocated()-before, uint64(baseAllocLimit+allocLimitPerByte*size); got > limit {
			t.Errorf("%d bytes of input allocated %d bytes; the limit is %d", size, got, limit)
		}
		if took := CPUTime(t) - start; took > timeLimit {
			t.Errorf("%d bytes of input took %s", size, took)
		}
	}
}

// Typed fails the test unless err wraps a fault that can be shown to users, that is, one that has a
// reason and is not internal.
func Typed(t testing.TB, err error) {
	t.Helper()
	var f *fault.Error
	if !errors.As(err, &f) || f.Kind == fault.Internal || f.Reason == "" {
		t.Errorf("the error is not a user-facing fault: %#v", err)
	}
}

// Hinted fails the test unless err passes Typed and has a hint.
func Hinted(t testing.TB, err error) {
	t.Helper()
	Typed(t, err)
	if f := fault.From(err); f != nil && f.Hint == "" {
		t.Errorf("the error has no hint: %v", err)
	}
}
