package budget

import (
	"context"
	"testing"
	"time"
)

// TestClosedReaderHoldsNothing: the memory of an answer whose connection is closed comes back although somebody still points to it, and only once.
func TestClosedReaderHoldsNothing(t *testing.T) {
	b := New(Options{Bytes: 2 * mb, PaceWindow: 10 * time.Millisecond})
	a := b.Begin(&connection{})
	if !a.TryGrow(2 * mb) {
		t.Fatal("no room")
	}
	kept, piece := a.NewPiece(2 * mb)
	*kept = append(*kept, 1)
	a.Complete()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := b.Begin(nil).Grow(ctx, 2*mb); err != nil {
		t.Fatal(err)
	}
	if (*kept)[0] != 0 {
		t.Error("the pages are still there")
	}
	piece.Put(kept)
	if s := b.Stats(); s.Used != 2*mb || s.Cut != 1 {
		t.Errorf("%+v", s)
	}
}
