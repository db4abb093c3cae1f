//go:build !linux

package fdlimit

// Current reports no limit, because members run only on Linux.
func Current() Limit { return unlimited }
