package storage

import (
	"context"
	"testing"
	"testing/synctest"
)

// TestManyWastefulSpans: queues that are read in turn are all compacted in the end, also if there are more than are remembered.
func TestManyWastefulSpans(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const queues, walks = 2 * wasteSpans, 10
		clean := map[byte]bool{}
		tracker := newWasteTracker(func(_ context.Context, s Span) { clean[s.Start[0]] = true })
		defer tracker.close()
		for range 3 * walks {
			for q := range byte(queues) {
				if !clean[q] {
					tracker.record(Span{Start: []byte{q}, End: []byte{q, 1}}, compactWaste/walks)
					synctest.Wait()
				}
			}
		}
		if len(clean) != queues {
			t.Errorf("%d of %d were compacted", len(clean), queues)
		}
	})
}
