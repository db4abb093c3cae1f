package backup

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// abandoned returns the abandoned history that the status reports.
func (l *leader) abandoned() *backuptypes.History {
	l.t.Helper()
	s, err := l.Status(l.t.Context(), l.o.System)
	testkit.Check(l.t, err)
	return s.Progress.Abandoned
}

// rollBack loses one backed-up write. It returns the cluster, which has overtaken the lost log, and
// the history that has the write.
func rollBack(l *leader) (*leader, backuptypes.History) {
	putBack := l.copyData()
	l.writeCovered()
	again := putBack()
	again.append(10)
	again.until("a new history", again.covered)
	return again, l.chain.history
}

func TestLostWritesAreReportedUntilSuperseded(t *testing.T) {
	t.Parallel()
	l := scheduledLeader(t)
	for range 2 { // an admin who has accepted one loss has not accepted the next
		var lost backuptypes.History
		l, lost = rollBack(l)
		current := l.chain.history
		l.restart()
		l.writeCovered()
		if got := l.abandoned(); got == nil || *got != lost {
			t.Fatalf("after an election: got the abandoned history %v, want %s", got, lost)
		}
		supersede(l)
		l.restart()
		l.writeCovered()
		if got := l.abandoned(); got != nil || l.chain.history != current {
			t.Fatalf("after the admin's choice: got the abandoned history %v and the history %s, want none and %s", got, l.chain.history, current)
		}
	}
}

func TestSupersededHistoryIsNotAbandoned(t *testing.T) {
	t.Parallel()
	zero, later := backuptypes.History(0), backuptypes.History(7)
	for _, test := range []struct {
		abandoned  *backuptypes.History
		supersedes backuptypes.History
		reported   bool
	}{{&zero, 0, true}, {&zero, 1, false}, {&later, 6, true}, {&later, 7, false}} {
		p := &backuptypes.Progress{Abandoned: test.abandoned}
		if got := withoutAcceptedLoss(p, test.supersedes); (got.Abandoned != nil) != test.reported || p.Abandoned == nil {
			t.Errorf("history %s, superseded up to %s: got %v, want a report: %t", test.abandoned, test.supersedes, got.Abandoned, test.reported)
		}
	}
}

// TestEarlierReleaseLedInBetween checks an upgrade during which the leader changed back and forth.
// The earlier release continues its own files, past the beginning of the next history.
func TestEarlierReleaseLedInBetween(t *testing.T) {
	t.Parallel()
	for newest, want := range map[uint64]bool{40: false, 25: true} {
		var list []blobstore.Object
		for i, n := range []backupfile.Name{{Index: 10}, {Index: 20, History: 1}, {Index: 30}, {Index: newest, History: 2}, {Index: 50, History: 2}} {
			n.Kind, n.Cluster, n.Time = backupfile.KindState, 1, time.Unix(int64(i), 0)
			list = append(list, blobstore.Object{Name: n.String(), Bytes: 1})
		}
		histories := backupplan.New(list).Cluster(1).Histories
		if got := endsAfterNext(histories[0], histories[1:]); got != want {
			t.Errorf("the newest history begins at %d: got %t, want %t", newest, got, want)
		}
	}
}
