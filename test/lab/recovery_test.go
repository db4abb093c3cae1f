package main

import (
	"slices"
	"testing"
	"time"
)

func TestLaterFaultDoesNotHideLongOutage(t *testing.T) {
	t.Parallel()
	for after, want := range map[time.Duration]outages{time.Second: nil, 3 * time.Second: {3}} {
		r := recoveries{since: 1, how: frozen, done: make(chan struct{})}
		r.abandon(1 + int64(after))
		if got := r.result(frozen); !slices.Equal(got, want) {
			t.Errorf("with a fault after %v, the outages are %v, want %v", after, got, want)
		}
	}
}

func TestInterruptedIsolationCountsOnlyAsMiss(t *testing.T) {
	t.Parallel()
	for after, want := range map[time.Duration]outages{3 * time.Second: nil, 6 * time.Second: {6}} {
		r := recoveries{since: 1, how: isolated, done: make(chan struct{})}
		r.abandon(1 + int64(after))
		if got := r.result(isolated); !slices.Equal(got, want) {
			t.Errorf("with a fault after %v, the outages are %v, want %v", after, got, want)
		}
	}
}
