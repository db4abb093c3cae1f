// Package fuzztest has the checks that fuzz targets make for every decoder, besides that it does not panic.
//
// Job: limits on memory and time for one input, and rules for errors. Not its job: the inputs, which each target has itself.
//
// Invariants: the limits are far above the needs of a decoder and far below what harms a member. They do not find slow code, but decoders
// that allocate memory for a size in the input before the bytes have come, and work that grows faster than the input.
package fuzztest

import (
	"errors"
	"runtime/metrics"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

const (
	roomAnyway  = 4 << 20         // bytes that one call may allocate for any input: buffers, tables that are built once, other goroutines
	roomPerByte = 1 << 10         // bytes that it may allocate in addition for each byte of input
	timeAnyway  = 5 * time.Second // enough for a busy machine
)

func allocated() uint64 {
	s := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64()
}

// Bounded calls decode, whose input has size bytes, and fails the test if it uses too much memory or time for that.
func Bounded(t testing.TB, size int, decode func()) {
	t.Helper()
	start, before := time.Now(), allocated()
	decode()
	if got, room := allocated()-before, uint64(roomAnyway+roomPerByte*size); got > room {
		t.Errorf("%d bytes of input allocated %d bytes; the limit is %d", size, got, room)
	}
	if took := time.Since(start); took > timeAnyway {
		t.Errorf("%d bytes of input took %s", size, took)
	}
}

// Typed fails the test unless err has a fault in its chain that tells the caller what is wrong: it must have a reason and not be internal.
func Typed(t testing.TB, err error) {
	t.Helper()
	var f *fault.Error
	if !errors.As(err, &f) || f.Kind == fault.Internal || f.Reason == "" {
		t.Errorf("the error is not a fault for users: %#v", err)
	}
}

// Hinted fails the test unless err is typed and says what to do.
func Hinted(t testing.TB, err error) {
	t.Helper()
	Typed(t, err)
	if f := fault.From(err); f != nil && f.Hint == "" {
		t.Errorf("the error has no hint: %v", err)
	}
}
