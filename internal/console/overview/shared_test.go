package overview

import (
	"context"
	"testing"
	"time"
)

func TestSlowCallOutlivesItsRequest(t *testing.T) {
	t.Parallel()
	var s shared[int]
	calls, release := 0, make(chan struct{})
	fetch := func(ctx context.Context) (int, error) {
		<-release
		calls++
		return calls, ctx.Err()
	}
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := s.recent(gone, time.Hour, fetch); err == nil {
		t.Fatal("a canceled request received a result")
	}
	close(release)
	if got, err := s.recent(t.Context(), time.Hour, fetch); got != 1 || err != nil {
		t.Errorf("the next request got %d, %v; want the result of the first call", got, err)
	}
	if got, err := s.recent(t.Context(), 0, fetch); got != 2 || err != nil {
		t.Errorf("a request for a new result got %d, %v", got, err)
	}
}

func TestSlowCallIsNotReusedForLong(t *testing.T) {
	t.Parallel()
	ended := time.Now().Add(-time.Minute)
	stalled := call[int]{began: ended.Add(-40 * time.Second), ended: ended}
	if stalled.resting(checkRest) {
		t.Error("a slow check is reused after a minute")
	}
	if !stalled.resting(listingRest) {
		t.Error("a slow listing is repeated after a minute")
	}
}
