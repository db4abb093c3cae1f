//go:build laboratory

package faultinject

import (
	"time"
	"unsafe"
)

// Step returns t as if read from a clock that was stepped by Skew: the wall time is shifted, but
// the monotonic reading is not. Package time cannot construct such a value, so Step writes directly
// to the fields of time.Time, whose layout has not changed since Go 1.9. If the layout differs, the
// result has no monotonic reading.
func Step(t time.Time) time.Time { return step(t, Skew()) }

func step(t time.Time, skew time.Duration) time.Time {
	if skew == 0 {
		return t
	}
	want := t.Round(0).Add(skew)
	const monotonic = 1 << 63 // flag in wall, followed by 33 bits of seconds and 30 bits of nanoseconds
	raw := (*struct {
		wall uint64
		ext  int64
		loc  *time.Location
	})(unsafe.Pointer(&t))
	if raw.wall&monotonic == 0 {
		return want
	}
	since := want.Unix() - time.Date(1885, time.January, 1, 0, 0, 0, 0, time.UTC).Unix()
	if since < 0 || since >= 1<<33 {
		return want
	}
	raw.wall = monotonic | uint64(since)<<30 | uint64(want.Nanosecond())
	if !t.Round(0).Equal(want) {
		return want
	}
	return t
}
