package backup

import (
	"context"
	"errors"
	"io"
	"reflect"
	"testing"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
)

// TestChangeWithinASecond: a schedule that changes twice in one second goes by the second change.
func TestChangeWithinASecond(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.schedule(nil)
	l.RunDue(t.Context())
	if _, err := l.SetSchedule(t.Context(), l.o.System, backuptypes.ScheduleRequest{To: "place", Every: 600, Log: 30, Keep: 900}); err != nil {
		t.Fatal(err)
	}
	l.RunDue(t.Context())
	if got := l.chain.schedule; got.Every.Seconds() != 600 || got.Log.Seconds() != 30 || got.Keep.Seconds() != 900 {
		t.Errorf("it goes by %+v", got)
	}
}

// TestProgressOfAnotherPlace: what one place has says nothing about the next one.
func TestProgressOfAnotherPlace(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.schedule(nil)
	l.until("the first state", func() bool { return !l.Progress().Covered.IsZero() })
	l.schedule(nil)
	s, err := l.Status(t.Context(), l.o.System)
	if err != nil || !reflect.ValueOf(*s.Progress).IsZero() {
		t.Errorf("a schedule that has not begun: %+v, %v", s.Progress, err)
	}
	l.store.decide(func(context.Context, string, io.Reader) error { return errors.New("full") })
	l.store.clear()
	l.until("a failure", func() bool { return l.Progress().Failed != "" })
	if p := l.Progress(); !p.Covered.IsZero() || !p.State.IsZero() {
		t.Errorf("a place that has nothing: %+v", p)
	}
}

// TestKeyThatMayNotDelete: backups need no right to delete.
func TestKeyThatMayNotDelete(t *testing.T) {
	t.Parallel()
	for kind, want := range map[fault.Kind]bool{fault.Denied: true, fault.Unavailable: false} {
		l := newLeader(t)
		l.open = func(string, func(string) string) (blobstore.Store, error) {
			return stubborn{l.store, fault.New(kind, "it cannot be removed")}, nil
		}
		_, err := l.SetSchedule(t.Context(), l.o.System, backuptypes.ScheduleRequest{To: "place", Every: 3600, Log: 1, Keep: 7200})
		if (err == nil) != want {
			t.Errorf("%v: %v", kind, err)
		}
	}
}

// stubborn is a store that removes nothing.
type stubborn struct {
	blobstore.Store
	err error
}

// Remove implements objects.Store.
func (s stubborn) Remove(context.Context, string) error { return s.err }
