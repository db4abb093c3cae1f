package testkit

import "testing"

// Slow moves a test from `make test` to `make test-suites`. That target finds its tests by
// their calls of Slow and testing.Short, so only a test function may call either.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("`make test-suites` runs this test")
	}
}
