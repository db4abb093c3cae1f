package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// site is a destination with the leaders that write to it. Their clocks advance together.
type site struct {
	t       *testing.T
	store   blobstore.Store
	running []*leader
}

// newSite returns a site with one leader, in a bucket or else in a directory.
func newSite(t *testing.T, bucket bool) (*site, *leader) {
	if bucket {
		l := newBucketLeader(t)
		l.o.Host = "production"
		return &site{t, l.bucket, []*leader{l.leader}}, l.leader
	}
	l := scheduledLeader(t)
	l.o.Host = "production"
	return &site{t, l.store, []*leader{l}}, l
}

func (s *site) start(copied func() *leader) *leader {
	l := copied()
	l.o.Host, l.open = "clone", func(string, func(string) string) (blobstore.Store, error) { return s.store, nil }
	l.append(1) // a member publishes itself
	s.running = append(s.running, l)
	return l
}

func (s *site) stop(l *leader) {
	s.running = slices.DeleteFunc(s.running, func(x *leader) bool { return x == l })
}

// run lets d pass. The leaders in busy write every second.
func (s *site) run(d time.Duration, busy ...*leader) {
	for range d / time.Second {
		for _, l := range busy {
			l.append(1)
		}
		for _, l := range s.running {
			stepped := false
			l.until("a second", func() bool { stepped = !stepped; return !stepped })
		}
	}
}

func (s *site) plan() *backupplan.Plan {
	s.t.Helper()
	plan, err := backupplan.Read(s.t.Context(), s.store, "")
	testkit.Check(s.t, err)
	return plan
}

// plainRestore returns the history that a restore without a choice uses, or the refusal.
func (s *site) plainRestore() (backuptypes.History, error) {
	_, h, err := backupplan.Relate(s.plan(), nil).Select(backupplan.Target{}, s.running[0].clock())
	if err != nil {
		return 0, err
	}
	return h.ID, nil
}

// wantOwnBackups fails unless l's history restores its newest entry, and contains no foreign file.
func (s *site) wantOwnBackups(l *leader) {
	s.t.Helper()
	h := s.plan().Cluster(l.o.Cluster).History(l.chain.history)
	span, ok := h.SpanAt(l.log.Status().Applied)
	if p := l.Progress(); !ok || !l.covered() || p.Failed != "" {
		s.t.Fatalf("%s has no current backups: %+v", l.o.Host, p)
	}
	for _, f := range slices.Concat(span.Full[len(span.Full)-1:], h.Chain(l.chain.base.Index)) {
		if err := l.checkFile(s.t.Context(), f); err != nil {
			s.t.Fatalf("%s would restore %s: %v", l.o.Host, f, err)
		}
	}
}

func running(l *leader) int { p := l.Progress(); return len(p.RunningRivals()) }

func TestCloneBesideProduction(t *testing.T) {
	t.Parallel()
	for _, bucket := range []bool{false, true} {
		for _, age := range []string{"current", "older", "older than the full backup"} {
			for _, idle := range []bool{false, true} {
				t.Run(fmt.Sprintf("bucket %v, %s copy, idle %v", bucket, age, idle), func(t *testing.T) {
					t.Parallel()
					testCloneBesideProduction(t, bucket, age, idle)
				})
			}
		}
	}
}

func testCloneBesideProduction(t *testing.T, bucket bool, age string, idle bool) {
	s, production := newSite(t, bucket)
	production.writeCovered()
	copied := production.copyData()
	if age != "current" {
		production.append(20)
		production.writeCovered()
	}
	if age == "older than the full backup" {
		production.pass(production.chain.schedule.Every)
	}
	s.run(2 * time.Minute)
	clone := s.start(copied)
	busy := []*leader{clone, production}
	if idle {
		busy = nil
	}
	s.run(time.Minute, busy...)
	if _, err := s.plainRestore(); err == nil || !strings.Contains(backupplan.Reason(err), "written by clone") {
		t.Fatalf("a plain restore after the detection time: %v", err)
	}
	s.run(10 * time.Second)
	histories := len(production.clusterIn(s).Histories)
	for range 2 { // a report must neither expire nor depend on one leader
		s.run(2 * rivalSilence)
		for _, l := range s.running {
			if s.wantOwnBackups(l); running(l) != 1 || len(l.problems()) != 1 {
				t.Fatalf("%s reports %+v and %q", l.o.Host, l.Progress().Rivals, l.problems())
			}
			l.restart()
		}
	}
	s.stop(clone)
	s.run(rivalSilence + time.Minute)
	if n := len(production.clusterIn(s).Histories); n != histories {
		t.Errorf("elections have increased the histories from %d to %d", histories, n)
	}
	if _, err := s.plainRestore(); err == nil || running(production) != 0 || len(production.Progress().Rivals) == 0 {
		t.Fatalf("after the clone has stopped: %v, %+v", err, production.Progress().Rivals)
	}
	if h := production.abandoned(); h != nil {
		t.Errorf("production takes the clone's writes in history %s for its own lost writes", h)
	}
	supersede(production)
	s.run(time.Minute)
	s.wantOwnBackups(production)
	if h, err := s.plainRestore(); h != production.chain.history || len(production.Progress().Rivals) != 0 || production.Progress().Abandoned != nil {
		t.Fatalf("after the admin's choice: history %s, %v, %+v", h, err, production.Progress())
	}
	if _, _, err := backupplan.Relate(s.plan(), nil).Select(backupplan.Target{Time: production.clock().Add(-4 * time.Minute)}, production.clock()); err == nil {
		t.Error("a time at which both ran needs no choice")
	}
}

func (l *leader) clusterIn(s *site) *backupplan.Cluster { return s.plan().Cluster(l.o.Cluster) }

func supersede(l *leader) {
	l.t.Helper()
	r, err := l.ChangeSchedule(l.t.Context(), l.o.System, backuptypes.ScheduleChange{Supersede: true})
	if err != nil || !r.Superseding {
		l.t.Fatalf("supersede: %+v, %v", r, err)
	}
}

// An admin of the clone follows the hint of its status.
func TestCloneCannotSupersedeRunningProduction(t *testing.T) {
	t.Parallel()
	s, production := newSite(t, true)
	copied := production.copyData()
	production.writeCovered()
	clone := s.start(copied)
	s.run(2 * time.Minute)
	supersede(clone)
	s.run(2 * time.Minute)
	s.wantOwnBackups(production)
	if h, err := s.plainRestore(); err == nil || running(production) != 1 || running(clone) != 1 {
		t.Errorf("a plain restore uses %s; reports: %+v and %+v", h, production.Progress().Rivals, clone.Progress().Rivals)
	}
}

func TestRollbacksDoNotCompete(t *testing.T) {
	t.Parallel()
	for _, bucket := range []bool{false, true} {
		s, l := newSite(t, bucket)
		older := l.copyData()
		l.writeCovered()
		newer := l.copyData()
		for _, next := range []func() *leader{older, newer, older} { // the second rollback undoes the first
			s.run(time.Minute, l)
			s.stop(l)
			now := l.clock()
			l = s.start(next)
			l.pass(now.Sub(l.clock()))
			s.run(time.Minute)
			if h, err := s.plainRestore(); h != l.chain.history || len(l.Progress().Rivals) != 0 {
				t.Fatalf("bucket %v: a plain restore uses %s instead of %s: %v, %+v", bucket, h, l.chain.history, err, l.Progress().Rivals)
			}
		}
	}
}

// Between two listings of a long chain, both leaders append to the same history.
func TestBothWriteToOneHistory(t *testing.T) {
	t.Parallel()
	s, production := newSite(t, false)
	for i := range listPage {
		production.store.add(map[string][]byte{fmt.Sprintf("%016x-other-%d", production.o.Cluster, i): {0}})
	}
	s.run(5*time.Second, production)
	clone := s.start(production.copyData())
	s.run(time.Second)
	s.run(time.Minute, production, production, clone)
	s.run(time.Minute)
	for _, l := range s.running {
		if s.wantOwnBackups(l); running(l) == 0 {
			t.Errorf("%s reports %+v", l.o.Host, l.Progress().Rivals)
		}
	}
}

func TestRetentionOfCloneSparesProduction(t *testing.T) {
	t.Parallel()
	for _, current := range []bool{false, true} {
		s, production := newSite(t, false)
		copied := production.copyData()
		for range 2 {
			production.pass(time.Hour)
			s.run(5*time.Second, production)
		}
		if current {
			copied = production.copyData()
		}
		before, clone := production.clusterIn(s).Histories[0].Files, s.start(copied)
		s.run(10 * time.Second)
		_, err := clone.ChangeSchedule(t.Context(), clone.o.System, backuptypes.ScheduleChange{Every: new(int64(60)), Keep: new(int64(60))})
		testkit.Check(t, err)
		s.run(8*time.Minute, clone)
		testkit.Check(t, clone.cleanUp(t.Context(), s.store, clone.chain.schedule, clone.chain.history, clone.clock(), true))
		cluster := production.clusterIn(s)
		for _, f := range before {
			if !slices.ContainsFunc(cluster.Histories[0].Files, func(x *backupplan.File) bool { return x.Name == f.Name }) {
				t.Fatalf("current copy %v: the clone has deleted %s", current, f)
			}
		}
		if n := len(cluster.History(clone.chain.history).Full()); n > 6 {
			t.Errorf("current copy %v: the clone keeps %d full backups", current, n)
		}
	}
}

// The clone continues the history of an idle cluster, which cannot write its next full backup.
func TestMarkCountsBeforeTheNewHistoryHasFiles(t *testing.T) {
	t.Parallel()
	s, production := newSite(t, false)
	s.run(5 * time.Second)
	clone := s.start(production.copyData())
	production.store.decide(func(_ context.Context, name string, _ io.Reader) error {
		if isState(name) {
			return errors.New("no space")
		}
		return nil
	})
	s.run(time.Minute)
	if h, err := s.plainRestore(); err == nil || len(clone.Progress().Rivals) == 0 {
		t.Errorf("a plain restore uses %s, and the clone reports %+v", h, clone.Progress().Rivals)
	}
}

func TestBackupsContinueIfNotesAreRefused(t *testing.T) {
	t.Parallel()
	s, production := newSite(t, false)
	copied := production.copyData()
	production.writeCovered()
	production.store.decide(func(_ context.Context, name string, _ io.Reader) error {
		if _, note := backupfile.ParseNote(name); note {
			return blobstore.ErrRefused
		}
		return nil
	})
	s.start(copied)
	s.run(2*rivalSilence, production)
	if s.wantOwnBackups(production); running(production) != 1 {
		t.Errorf("production reports %+v", production.Progress().Rivals)
	}
	production.store.decide(nil)
	s.run(2 * retryAfter)
	if len(production.clusterIn(s).Competing()) != 2 {
		t.Error("the mark was not written later")
	}
}

func TestPruningOneCloneDoesNotEndTheCompetition(t *testing.T) {
	t.Parallel()
	s, production := newSite(t, true)
	copied := production.copyData()
	production.writeCovered()
	for range 2 {
		clone := s.start(copied)
		s.run(time.Minute)
		s.stop(clone)
	}
	_, err := backupplan.Remove(t.Context(), s.store, production.clusterIn(s).Histories[1].Files, func(*backupplan.File) {})
	testkit.Check(t, err)
	if h, err := s.plainRestore(); err == nil {
		t.Errorf("a plain restore uses %s", h)
	}
}

func TestSupersededHistoriesExpireTogether(t *testing.T) {
	t.Parallel()
	s, production := newSite(t, false)
	copied := production.copyData()
	first := production.writeCovered()
	clone := s.start(copied)
	s.run(time.Minute)
	s.stop(clone)
	production.pass(30 * time.Minute)
	s.run(5 * time.Second)
	supersede(production)
	for range 60 {
		production.pass(30 * time.Minute)
		s.run(2 * time.Second)
		testkit.Check(t, production.cleanUp(t.Context(), s.store, production.chain.schedule, production.chain.history, production.clock(), true))
		_, err := backupplan.ReadHeader(t.Context(), s.store, first)
		if err != nil && production.clusterIn(s).History(clone.chain.history) != nil {
			t.Fatal("production's history has expired before the clone's")
		}
	}
	if plan := s.plan(); len(plan.Clusters[0].Histories) != 1 || slices.ContainsFunc(plan.Notes, func(n backupfile.Note) bool { return !n.Presence() }) {
		t.Errorf("after a day: %v and %v", plan.Clusters[0].Histories, plan.Notes)
	}
}

// A promoted standby has the data and the signing key of its predecessor, but another cluster ID.
func TestRelatedClustersReportEachOther(t *testing.T) {
	t.Parallel()
	s, former := newSite(t, true)
	s.run(2 * time.Minute)
	successor := s.start(former.copyData())
	successor.o.Cluster++
	s.run(time.Minute)
	for range 3 {
		if running(former) != 1 || running(successor) != 1 {
			t.Fatalf("both are writable, and report %+v and %+v", former.Progress().Rivals, successor.Progress().Rivals)
		}
		s.run(rivalSilence)
	}
	plan := s.plan()
	lineage := backupplan.Relate(plan, nil)
	if heads := lineage.Heads(lineage.Of(successor.o.Cluster)); len(heads) != 2 || len(plan.Notes) != 2 {
		t.Errorf("the choices are %v, and the notes %v", heads, plan.Notes)
	}
	for _, c := range lineage {
		if !c.Competes(c.Files.Newest()) {
			t.Errorf("%s does not compete", c.Files.Newest())
		}
	}
	_, err := former.o.Core.MakeReadOnly(t.Context(), former.o.System, 0, "")
	testkit.Check(t, err)
	s.run(15 * time.Second)
	if running(former)+running(successor) != 0 || !slices.ContainsFunc(s.plan().Notes, func(n backupfile.Note) bool { return n.Kind == backupfile.NoteStopped }) {
		t.Errorf("one is read-only, but they report %+v and %+v", former.Progress().Rivals, successor.Progress().Rivals)
	}
}

// The status names a related cluster only while it runs, but an admin can supersede it later too.
func TestSupersedingARelatedCluster(t *testing.T) {
	t.Parallel()
	for _, delay := range []time.Duration{0, 3 * rivalSilence} {
		s, production := newSite(t, false)
		other := s.start(production.copyData())
		other.o.Cluster++
		s.run(time.Minute, production, other)
		s.stop(other)
		s.run(delay)
		supersede(production)
		s.run(10 * time.Second)
		lineage := backupplan.Relate(s.plan(), nil)
		c := lineage.Of(production.o.Cluster)
		if len(lineage.Heads(c)) != 1 || c.Undecided() || lineage.Of(other.o.Cluster).SupersededBy != c || running(production) != 0 {
			t.Errorf("after %s: the choices are %v, and the rivals are %+v; want only production", delay, lineage.Heads(c), production.Progress().Rivals)
		}
		s.stop(production)
		next := s.start(production.copyData())
		if s.run(10 * time.Second); running(next) != 0 {
			t.Errorf("after %s: the next leader reports the rivals %+v", delay, next.Progress().Rivals)
		}
	}
}
