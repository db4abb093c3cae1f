package core

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const smallQuota = 100_000

// serverDefaults has the quota rules of `holdfast server` without a compaction setting.
func serverDefaults(o *Options) {
	o.Limits.QuotaBytes, o.Limits.RequestBytes = smallQuota, 5000
	o.Compaction.OnDemand = true
	o.ClearQuotaAlarm = true
}

// rewrite writes 1000 bytes to a key several times.
func (m *member) rewrite(key string, times int) {
	m.t.Helper()
	for range times {
		must(m.t, m.tryPut(key, 1000))
	}
}

// fillWithKeys writes new keys of 1000 bytes until a write is refused.
func (m *member) fillWithKeys() {
	m.t.Helper()
	for i := range 200 {
		if err := m.tryPut(fmt.Sprintf("key/%03d", i), 1000); err != nil {
			want(m.t, err, state.ErrNoSpace)
			return
		}
	}
	m.t.Fatal("the quota has refused no write")
}

// keepMeasuring runs Prefixes.Measure until the test ends.
func (m *member) keepMeasuring() {
	var measuring sync.WaitGroup
	measuring.Go(func() { m.Prefixes.Measure(m.ctx) })
	m.t.Cleanup(measuring.Wait)
}

func (m *member) etcdSpace() mvcc.Metrics {
	_, space := m.Storage(mvcc.SpaceEtcd)
	return space
}

func (m *member) wantAlarm(raised bool) {
	m.t.Helper()
	m.pass(10 * time.Second)
	if err := m.Health(m.ctx, HealthAlarms); (err != nil) != raised {
		m.t.Fatalf("the alarms say %v, want raised = %v", err, raised)
	}
}

func (m *member) holdRevision(who policy.Principal, revision int64) (bool, error) {
	result, err := UndoOf(m.Core).Hold(m.ctx, who, mvcc.SpaceEtcd, admintypes.UndoHold{UndoScope: undoScope("a/"), ID: "undo", Revision: revision})
	return result.Held, err
}

func (m *member) mustHold(revision int64) {
	m.t.Helper()
	_, err := m.holdRevision(m.anon, revision)
	must(m.t, err)
}

func TestOnlyTheNeededHistoryGivesWay(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)

	m.rewrite("a/k", 93)
	m.pass(48 * time.Hour)
	if got := m.etcdSpace(); got.Compacted != -1 {
		t.Fatalf("compacted at %d while all writes fit", got.Compacted)
	}

	for range 300 {
		m.rewrite("a/k", 1)
		if size := m.etcdSpace().Bytes; size > smallQuota || size < smallQuota*96/100 {
			t.Fatalf("the store has %d bytes, want nearly its quota", size)
		}
	}
	m.wantAlarm(false)

	s, err := m.Status(m.ctx, m.system)
	must(t, err)
	if firm := s.DBSizeInUse - s.Reclaimable; firm != mvcc.VersionBytes([]byte("a/k"), 1000) {
		t.Errorf("the status counts %d bytes that cannot give way, want one version", firm)
	}
}

func TestConcurrentWritersAreNotRefusedWhileThereIsHistory(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)

	var writers sync.WaitGroup
	for i := range 16 {
		writers.Go(func() {
			for range 50 {
				if err := m.tryPut(fmt.Sprint("a/", i), 2000); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	writers.Wait()
	m.wantAlarm(false)
}

func TestHistoryIsKeptIfTheWriteCannotFit(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) {
		serverDefaults(o)
		o.Limits.RequestBytes = 2 * smallQuota
	})
	m.rewrite("a/k", 10)

	want(t, m.tryPut("huge", smallQuota), state.ErrNoSpace)

	if got := m.etcdSpace().Compacted; got != -1 {
		t.Errorf("compacted at %d for a write that was refused", got)
	}
	m.rewrite("a/k", 1) // No alarm stops the smaller writes.
}

func TestQuotaAlarmClearsWhenThereIsRoom(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)
	m.fillWithKeys()
	m.wantAlarm(true)

	m.del("key/000", "key/003")
	m.wantAlarm(true) // A few writes would raise it again.

	m.del("key/003", "key/020")
	m.wantAlarm(false)
	m.rewrite("a/k", 30)
}

func TestQuotaAlarmClearsAfterACompactionOnlyInServerMode(t *testing.T) {
	t.Parallel()
	for _, server := range []bool{true, false} {
		m := start(t, func(o *Options) { o.Limits.QuotaBytes, o.ClearQuotaAlarm = smallQuota, server })
		m.fillWithKeys()
		revision := m.del("key/", "key0")
		m.wantAlarm(true)

		_, err := m.Janitor.Compact(m.ctx, m.system, &state.Compact{Space: mvcc.SpaceEtcd, Revision: revision}, false)
		must(t, err)
		m.wantAlarm(!server)
	}
}

func TestQuotaAlarmClearsWhenTheQuotaIsRaised(t *testing.T) {
	t.Parallel()
	for _, quota := range []int64{2 * smallQuota, -1} {
		m := start(t, serverDefaults)
		m.fillWithKeys()
		m.limits.QuotaBytes = quota
		m.wantAlarm(false)
	}
}

func TestLeaderClearsTheQuotaAlarmOfAnAbsentMember(t *testing.T) {
	t.Parallel()
	m := trioWith(t, serverDefaults)
	m.connect(map[uint64]time.Duration{2: time.Minute})
	for _, id := range []uint64{2, 3} {
		_, err := m.propose(m.ctx, m.system, &state.AlarmChange{Member: id, Kind: state.AlarmNoSpace, Raise: true, Cause: state.CauseQuota})
		must(t, err)
	}

	m.pass(time.Second)

	alarms, err := m.Alarms.Alarms(m.ctx, m.system, state.Alarm{})
	if err != nil || len(alarms) != 1 || alarms[0].Member != 2 {
		t.Errorf("got %v (%v), want only the alarm of the connected member, whose quota may be lower", alarms, err)
	}
}

func TestOnlyOldHistoryGivesWayToTheQuotaOfAPrefix(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)
	m.limit(mvcc.SpaceEtcd, "a/", 22_000)
	m.keepMeasuring()

	m.rewrite("a/k", 10)
	old := m.Header(mvcc.SpaceEtcd).Revision
	m.pass(59 * time.Minute)
	m.rewrite("a/k", 10)
	want(t, m.tryPut("a/k", 1000), state.ErrNoSpace)
	if got := m.etcdSpace().Compacted; got != -1 {
		t.Fatalf("compacted at %d, although no history is an hour old", got)
	}

	m.pass(2 * time.Minute)
	m.rewrite("a/k", 1)
	if got := m.etcdSpace().Compacted; got < 2 || got > 4 {
		t.Errorf("compacted at %d, want only the oldest versions gone", got)
	}

	m.rewrite("a/k", 8)
	want(t, m.tryPut("a/k", 1000), state.ErrNoSpace)
	if got := m.etcdSpace().Compacted; got > old {
		t.Errorf("compacted at %d, but the history after %d is recent", got, old)
	}
	m.wantAlarm(false)
}

func TestHeldRevisionDoesNotGiveWay(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*member){
		"the undo ends":      func(m *member) { m.mustHold(0) },
		"the undo is killed": func(m *member) { m.pass(admintypes.UndoHoldTTL) },
	} {
		t.Run(name, func(t *testing.T) {
			m := start(t, serverDefaults)
			m.rewrite("a/k", 90)
			m.mustHold(11)

			m.rewrite("a/k", 12)
			want(t, m.tryPut("a/k", 1000), state.ErrNoSpace)
			if got := m.etcdSpace().Compacted; got > 11 {
				t.Fatalf("compacted at %d, but an undo holds revision 11", got)
			}

			end(m)
			m.rewrite("a/k", 10)
			_, err := m.holdRevision(m.anon, 11)
			want(t, err, mvcc.ErrCompacted)
		})
	}
}

func TestHistoryOfAStoppedUndoIsKeptForAnHour(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)
	m.limit(mvcc.SpaceEtcd, "a/", 30_000)
	m.keepMeasuring()
	w := m.loseKeys(mvcc.SpaceEtcd, "a/")
	hold := func(prefix string, revision int64) {
		t.Helper()
		_, err := UndoOf(m.Core).Hold(m.ctx, m.anon, mvcc.SpaceEtcd, admintypes.UndoHold{UndoScope: undoScope(prefix), ID: "stopped", Revision: revision, Stopped: true})
		must(t, err)
	}

	hold("a/", w.Revision)
	hold("b/", 0) // A caller that may write only other keys cannot end the hold.
	m.pass(admintypes.StoppedUndoTTL - time.Minute)

	must(t, m.tryPut("a/application", 4500))
	want(t, m.tryPut("a/application", 4500), state.ErrNoSpace)
	m.wantReadable(w.Revision)

	m.pass(time.Minute)
	must(t, m.tryPut("a/application", 4500))
}

func TestPeriodicCompactionStopsAtAHeldRevision(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.Compaction.Period = 10 * time.Second })
	m.rewrite("a/k", 10)

	for range 100 {
		m.mustHold(5)
		m.pass(time.Second)
	}
	if got := m.etcdSpace().Compacted; got != 5 {
		t.Fatalf("compacted at %d, want the held revision 5", got)
	}

	m.mustHold(0)
	m.pass(time.Second)
	if got := m.etcdSpace().Compacted; got != 11 {
		t.Errorf("compacted at %d after the undo, want 11", got)
	}
}

func TestCompactionThatHasNotSeenAHoldIsRejected(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)
	m.rewrite("a/k", 10)
	g := m.acquire()
	planned, err := widestCompaction(g.machine, mvcc.SpaceEtcd, m.clock())
	g.release()
	must(t, err)

	m.mustHold(5)

	_, err = m.propose(m.ctx, m.system, planned)
	want(t, err, state.ErrHoldsChanged)
}

func TestHistoryGivesWayBelowTheLevelOfGuards(t *testing.T) {
	t.Parallel()
	members := []state.Member{{ID: testMember, Name: "a", PeerURLs: []string{"http://a:1"}}}
	m := startFounded(t, testMember, founding{members, state.GuardedCompactLevel - 1}, serverDefaults)
	m.rewrite("a/k", 200)
}

func TestOnlyAWriterOfThePrefixHoldsHistory(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)
	m.auth(map[string]storage.Span{"writer": span("a/", "a0"), "reader": span("a/", "a0"), "stranger": span("b/", "b0")})
	readOnly := &state.AuthChange{Op: state.RoleGrant, Role: "reader", Permission: state.Permission{Span: span("a/", "a0"), Read: true}}
	_, err := m.propose(m.ctx, m.system, readOnly)
	must(t, err)

	_, err = m.holdRevision(m.login("stranger", "pw-stranger"), 1)
	want(t, err, state.ErrPermissionDenied)
	for name, wanted := range map[string]bool{"reader": false, "writer": true} {
		if held, err := m.holdRevision(m.login(name, "pw-"+name), 1); err != nil || held != wanted {
			t.Errorf("%s: held = %v (%v), want %v", name, held, err, wanted)
		}
	}
}

func TestUndoWritesIntoAStoreThatIsFullOfHistory(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)
	m.rewrite("a/k", 200)
	deleted := m.del("a/k", "a/l")
	m.mustHold(deleted - 1)

	change := admintypes.UndoChange{Key: []byte("a/k"), Value: make([]byte, 4000)}
	result, err := UndoOf(m.Core).Write(m.ctx, m.anon, mvcc.SpaceEtcd, admintypes.UndoWrite{UndoScope: undoScope("a/"), Since: deleted, Revision: deleted - 1, Changes: []admintypes.UndoChange{change}})
	if err != nil || result.Restored != 1 {
		t.Errorf("got %+v (%v), want one restored key", result, err)
	}
}

func TestUndoThatCannotFinishLeavesRoomForItsHistory(t *testing.T) {
	t.Parallel()
	m := start(t, serverDefaults)
	for i := range 55 {
		must(t, m.tryPut(fmt.Sprintf("a/%02d", i), 1000))
	}
	deleted := m.del("a/", "a0")
	m.mustHold(deleted - 1)

	first := admintypes.UndoChange{Key: []byte("a/00"), Value: make([]byte, 1000)}
	w := admintypes.UndoWrite{UndoScope: undoScope("a/"), Since: deleted, Revision: deleted - 1, Changes: []admintypes.UndoChange{first}}
	w.Plan = []admintypes.UndoPart{{Key: first.Key, Keys: 55, Bytes: 55_000}}
	result, err := UndoOf(m.Core).Write(m.ctx, m.anon, mvcc.SpaceEtcd, w)

	want(t, err, state.ErrNoSpace)
	if result.Restored != 0 {
		t.Errorf("got %+v, want no write", result)
	}
}
