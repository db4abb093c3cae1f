package backup

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// abandoned returns the oldest history whose loss the status reports.
func (l *leader) abandoned() *backuptypes.History {
	l.t.Helper()
	s, err := l.Status(l.t.Context(), l.o.System)
	testkit.Check(l.t, err)
	if len(s.Lost) == 0 {
		return nil
	}
	return &s.Lost[0].History
}

// acceptLoss follows the remedy that keeps the cluster.
func acceptLoss(l *leader) {
	l.t.Helper()
	r, err := l.ChangeSchedule(l.t.Context(), l.o.System, backuptypes.ScheduleChange{Supersede: true})
	if err != nil || len(r.Accepted) == 0 || len(r.Lost) > 0 {
		l.t.Fatalf("accepting the loss: %+v, %v", r, err)
	}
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

func TestLostWritesAreReportedUntilAccepted(t *testing.T) {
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
		acceptLoss(l)
		l.restart()
		l.writeCovered()
		if got := l.abandoned(); got != nil || l.chain.history != current {
			t.Fatalf("after the admin's choice: got the abandoned history %v and the history %s, want none and %s", got, l.chain.history, current)
		}
	}
}

// `holdfast etcd` derives the cluster ID from its flags.
func TestRecreatedClusterHasLostNothing(t *testing.T) {
	t.Parallel()
	first := scheduledLeader(t)
	first.writeCovered()
	l := startLeader(t, nil, first.store, first.clock())
	_, err := l.CreateRecovery(t.Context(), l.o.System)
	testkit.Check(t, err)
	_, err = l.ChangeSchedule(t.Context(), l.o.System, backuptypes.ScheduleChange{To: first.chain.schedule.To})
	testkit.Check(t, err)
	l.writeCovered()
	if got := l.abandoned(); got != nil || l.chain.history == first.chain.history {
		t.Errorf("got the abandoned history %v and the history %s, want none and a new history", got, l.chain.history)
	}
}

func TestSecondRollbackDoesNotHideTheFirst(t *testing.T) {
	t.Parallel()
	l := scheduledLeader(t)
	putBack := l.copyData()
	var want, got []backuptypes.History
	for i := range 2 {
		l.writeCovered()
		want = append(want, l.chain.history)
		l = putBack()
		l.append(i + 1)
		l.until("a new history", l.covered)
	}
	s, err := l.Status(t.Context(), l.o.System)
	testkit.Check(t, err)
	for _, h := range s.Lost {
		got = append(got, h.History)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the lost histories %v, want %v", got, want)
	}
}

func TestLostWritesAreReportedWhileHistoriesCompete(t *testing.T) {
	t.Parallel()
	s, production := newSite(t, false)
	copied := production.copyData()
	production.writeCovered()
	clone := s.start(copied)
	s.run(10*time.Second, clone, production)
	s.stop(clone)
	s.run(2 * rivalSilence)
	l, lost := rollBack(production)
	if got := l.abandoned(); got == nil || *got != lost || len(l.Progress().Rivals) == 0 {
		t.Errorf("got the abandoned history %v and the rivals %+v, want %s and a rival", got, l.Progress().Rivals, lost)
	}
}

func TestLostWritesAreReportedDespiteCorruptLastFile(t *testing.T) {
	t.Parallel()
	l := scheduledLeader(t)
	putBack := l.copyData()
	l.writeCovered()
	l.store.add(map[string][]byte{l.writeCovered(): []byte("corrupt")})
	again := putBack()
	again.append(10)
	again.until("a new history", again.covered)
	if got := again.abandoned(); got == nil || *got != l.chain.history {
		t.Errorf("got the abandoned history %v, want %s", got, l.chain.history)
	}
}

func TestLostWritesAreReportedBeforeTheFullBackup(t *testing.T) {
	t.Parallel()
	l := scheduledLeader(t)
	putBack := l.copyData()
	l.writeCovered()
	again := putBack()
	again.RunDue(t.Context())
	if got, base := again.abandoned(), again.Progress().Base; got == nil || base != "" {
		t.Fatalf("got the abandoned history %v and the full backup %q, want only the history", got, base)
	}
}

// unrecordedLoss returns a cluster whose leader has failed to store a loss, and the lost history.
func unrecordedLoss(t *testing.T) (*leader, backuptypes.History) {
	first := scheduledLeader(t)
	putBack := first.copyData()
	first.writeCovered()
	l := putBack()
	testkit.Check(t, l.space.Write(t.Context(), []byte(caspace.LostWritesRow), []byte("not JSON"))) // the leader cannot change the row
	l.until("a new history", l.covered)
	testkit.Check(t, l.space.Write(t.Context(), []byte(caspace.LostWritesRow), []byte("{}")))
	return l, first.chain.history
}

func TestUnrecordedLossIsReportedAndStoredLater(t *testing.T) {
	t.Parallel()
	l, lost := unrecordedLoss(t)
	expectLoss := func(when string) {
		t.Helper()
		if got := l.abandoned(); got == nil || *got != lost {
			t.Errorf("%s: got the abandoned history %v, want %s", when, got, lost)
		}
	}
	expectLoss("on the leader")

	l.chain.checks.allCost = listPage // the next listing of the whole destination is an hour away
	l.writeCovered()
	testkit.Check(t, l.removeSchedule(t.Context(), l.o.System))
	expectLoss("without the leader's progress")
}

func TestUnrecordedLossCanBeAccepted(t *testing.T) {
	t.Parallel()
	l, _ := unrecordedLoss(t)
	acceptLoss(l)
	l.writeCovered()
	if got := l.abandoned(); got != nil {
		t.Errorf("got the abandoned history %s, want none", got)
	}
}

func TestSupersedeWithFirstScheduleNamesTheMissingStep(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	_, err := l.ChangeSchedule(t.Context(), l.o.System, backuptypes.ScheduleChange{To: "place", Supersede: true})
	if !errors.Is(err, errRivalsUnknown) || !strings.Contains(fault.From(err).Hint, "without --supersede") {
		t.Errorf("got %v, want the hint to create the schedule first", err)
	}
}

func TestFollowerReportsUnrecordedLossesOnce(t *testing.T) {
	t.Parallel()
	l := scheduledLeader(t)
	found := []backuptypes.HistorySummary{{History: 1}, {History: 2}, {History: 3}}
	testkit.Check(t, l.changeLosses(t.Context(), false, func(row *losses) bool {
		row.Accepted, row.Pending = found[:1], found[1:2]
		return true
	}))
	l.log.Depose()
	l.o.Reported = func() *backuptypes.Progress { return &backuptypes.Progress{Unrecorded: found} }
	s, err := l.Status(t.Context(), l.o.System)
	testkit.Check(t, err)
	if got, want := backuptypes.Describe(s.Lost), backuptypes.Describe(found[1:]); got != want {
		t.Errorf("got the lost histories %s, want %s", got, want)
	}
}

func TestLostWritesOutlastTheFilesAndTheSchedule(t *testing.T) {
	t.Parallel()
	l, lost := rollBack(scheduledLeader(t))
	l.store.clear()
	l.writeCovered()
	testkit.Check(t, l.removeSchedule(t.Context(), l.o.System))
	keep := int64(7200)
	for name, change := range map[string]backuptypes.ScheduleChange{"a dry run": {Supersede: true, DryRun: true}, "a new setting": {Supersede: true, Keep: &keep}} {
		if _, err := l.ChangeSchedule(t.Context(), l.o.System, change); !errors.Is(err, errNoSchedule) {
			t.Errorf("%s without a schedule: got %v, want %v", name, err, errNoSchedule)
		}
	}
	if got := l.abandoned(); got == nil || *got != lost {
		t.Fatalf("got the abandoned history %v, want %s", got, lost)
	}
	acceptLoss(l)
	if r, err := l.ChangeSchedule(t.Context(), l.o.System, backuptypes.ScheduleChange{Supersede: true}); err != nil || len(r.Accepted) > 0 {
		t.Errorf("accepting the loss again: got %+v, %v, want no change", r, err)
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
