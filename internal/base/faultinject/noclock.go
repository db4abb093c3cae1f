//go:build !laboratory

package faultinject

import "time"

// Step returns t as read from a clock that was stepped by Skew: t itself, in this build.
func Step(t time.Time) time.Time { return t }
