//go:build !laboratory

package faultinject

import "time"

// Step returns t as if read from a clock that was stepped by Skew. It returns t unchanged in this
// build.
func Step(t time.Time) time.Time { return t }
