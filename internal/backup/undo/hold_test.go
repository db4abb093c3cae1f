package undo

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

func TestHoldIsRenewedUntilItIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var revisions []int64
		send := func(ctx context.Context, h admintypes.UndoHold) (admintypes.UndoHeld, error) {
			if ctx.Err() == nil {
				revisions = append(revisions, h.Revision)
			}
			return admintypes.UndoHeld{Held: true}, nil
		}
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()

		release, err := Hold(ctx, send, admintypes.UndoScope{}, 7)
		if err != nil {
			t.Fatal(err)
		}
		synctest.Sleep(2*renewPeriod + time.Second)
		interrupt()
		release()

		if want := []int64{7, 7, 7, 0}; !slices.Equal(revisions, want) {
			t.Errorf("sent the revisions %v, want %v", revisions, want)
		}
	})
}

func TestUndoContinuesWithoutAHoldOnAnEarlierRelease(t *testing.T) {
	send := func(context.Context, admintypes.UndoHold) (admintypes.UndoHeld, error) {
		return admintypes.UndoHeld{}, admintypes.ErrNoRoute
	}
	release, err := Hold(t.Context(), send, admintypes.UndoScope{}, 7)
	if err != nil {
		t.Fatal(err)
	}
	release()
}

func TestOnlyTheSameUndoEndsTheHoldOfAStoppedUndo(t *testing.T) {
	whole := func() Job { return Job{Selectors: []Selector{{Key: "a/"}, {Key: "b/"}}, Oldest: 7} }
	stopped := new(whole()).stoppedHold(7)

	if finishing := new(whole()).stoppedHold(0); finishing.ID != stopped.ID {
		t.Errorf("the same undo ends the hold %s, want %s", finishing.ID, stopped.ID)
	}
	for name, change := range map[string]func(*Job){
		"fewer prefixes":   func(j *Job) { j.Selectors = j.Selectors[:1] },
		"another revision": func(j *Job) { j.Oldest++ },
		"other actions":    func(j *Job) { j.RevertChanged = true },
	} {
		other := whole()
		change(&other)
		if other.stoppedHold(0).ID == stopped.ID {
			t.Errorf("an undo with %s ends the hold", name)
		}
	}
}
