// Package sample selects the size and the seed of a test. `make verify` runs small samples with fixed
// seeds, and so does a plain `go test`. `make search` sets the variables that this package reads.
package sample

import (
	"fmt"
	"os"
	"strconv"
	"time"
)

// The variables through which `make search` controls a test.
const (
	FullVariable    = "HOLDFAST_FULL"
	SeedVariable    = "HOLDFAST_SEED"
	MinutesVariable = "HOLDFAST_MINUTES"
)

// Full reports whether the test must run at its full size.
func Full() bool { return number(FullVariable, 0) != 0 }

// Pick returns the size for the gate, or the full size.
func Pick[T any](gate, full T) T {
	if Full() {
		return full
	}
	return gate
}

// Seed returns the first seed of a random test. It is 1 in the gate.
func Seed() int64 { return number(SeedVariable, 1) }

// Duration returns the time for which an open-ended test tries further seeds, or 0 if the test must
// run a fixed number of them.
func Duration() time.Duration { return time.Duration(number(MinutesVariable, 0)) * time.Minute }

// number panics on a malformed value, because a test that ignored it would pass at the wrong size.
func number(variable string, unset int64) int64 {
	text := os.Getenv(variable)
	if text == "" {
		return unset
	}

	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		panic(fmt.Sprintf("%s=%q is not a whole number", variable, text))
	}
	return n
}
