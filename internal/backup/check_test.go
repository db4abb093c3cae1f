package backup

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/store/state"
)

func scheduledLeader(t *testing.T) *leader {
	t.Helper()
	l := newLeader(t)
	l.schedule(nil)
	l.until("the first full backup", l.covered)
	return l
}

// TestBrokenChain checks that Check sees each kind of loss at once, and that the schedule replaces
// the chain within a minute, whether or not it was running when the file was lost.
func TestBrokenChain(t *testing.T) {
	t.Parallel()
	faults := map[string]func(files map[string][]byte, full, middle, newest string){
		"a file is missing":          func(f map[string][]byte, _, middle, _ string) { delete(f, middle) },
		"a file is truncated":        func(f map[string][]byte, _, middle, _ string) { f[middle] = f[middle][:len(f[middle])-1] },
		"the newest file is empty":   func(f map[string][]byte, _, _, newest string) { f[newest] = nil },
		"the newest file is zeroed":  func(f map[string][]byte, _, _, newest string) { clear(f[newest]) },
		"the newest file is missing": func(f map[string][]byte, _, _, newest string) { delete(f, newest) },
		"the full backup is missing": func(f map[string][]byte, full, _, _ string) { delete(f, full) },
		"the full backup is zeroed":  func(f map[string][]byte, full, _, _ string) { clear(f[full]) },
		"the full backup is cut off": func(f map[string][]byte, full, _, _ string) { f[full] = f[full][:len(f[full])-1] },
		"the disk is unmounted":      func(f map[string][]byte, _, _, _ string) { clear(f) },
	}
	for name, damage := range faults {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, restart %v", name, restart), func(t *testing.T) {
				t.Parallel()
				l := scheduledLeader(t)
				full, middle, newest := l.chain.base.String(), l.writeCovered(), l.writeCovered()
				if problems := l.problems(); len(problems) != 0 {
					t.Fatalf("before: %q", problems)
				}
				files := l.store.clear()
				damage(files, full, middle, newest)
				l.store.add(files)
				if len(l.problems()) == 0 {
					t.Error("Check reports nothing")
				}
				if restart {
					l.restart()
				}
				broken := l.clock()
				l.append(1)
				l.until("a new chain", l.covered)
				if took := l.clock().Sub(broken); took > time.Minute {
					t.Errorf("the new chain took %v", took)
				}
				h := l.cluster().Newest()
				if span, ok := h.SpanAt(l.log.Status().Applied); !ok || span.End != h.Last() {
					t.Errorf("the files do not restore the newest entry: %+v", l.Progress())
				}
			})
		}
	}
}

// TestLongChain checks a chain that is too long to be listed before each incremental backup.
func TestLongChain(t *testing.T) {
	t.Parallel()
	l := scheduledLeader(t)
	middle := l.writeCovered()
	l.writeCovered()
	foreign := map[string][]byte{}
	for i := range listPage {
		foreign[fmt.Sprintf("%016x-other-%d", l.o.Cluster, i)] = []byte("x")
	}
	l.store.add(foreign)
	for range 3 {
		l.writeCovered()
	}
	checked := l.Progress().Checked
	if err := l.store.Remove(t.Context(), middle); err != nil {
		t.Fatal(err)
	}
	l.writeCovered()
	if p := l.Progress(); !p.Checked.Equal(checked) {
		t.Errorf("claims a check at %v, although the last listing was at %v", p.Checked, checked)
	}
	l.until("a new chain", func() bool { return l.store.states() == 2 && l.covered() && l.chain.checks.running == nil })
	if p := l.Progress(); l.clock().Sub(checked) > time.Minute || p.Gap == nil {
		t.Errorf("after %v: %+v", l.clock().Sub(checked), p)
	}

	covered := l.Progress().Covered
	l.store.clear()
	l.pass(time.Second)
	l.RunDue(t.Context())
	if p := l.Progress(); p.Covered.After(covered) || p.Broken.IsZero() {
		t.Errorf("after an unmount: %+v", p)
	}
}

// TestCheckReadsOnlyTheChain checks that the check before each incremental backup does not read the
// full backups of a former cluster, whose names sort after those of the chain.
func TestCheckReadsOnlyTheChain(t *testing.T) {
	t.Parallel()
	const former = 30
	l := scheduledLeader(t)
	o, err := l.fileOptions(t.Context(), Request{})
	if err != nil {
		t.Fatal(err)
	}
	for i := range uint64(former) {
		o.Info.Kind, o.Info.Cluster, o.Info.Index, o.Info.Time = backupfile.KindState, l.o.Cluster+1, i+1, time.Unix(0, 0)
		content, err := logFile(o, nil)
		if err != nil {
			t.Fatal(err)
		}
		l.store.add(map[string][]byte{fullName(o.Info, nil).String(): content})
	}
	opens := func() int {
		l.store.mu.Lock()
		defer l.store.mu.Unlock()
		return l.store.opens
	}
	l.writeCovered()
	before := opens()
	for range 10 {
		l.writeCovered()
	}
	if n := opens() - before; n >= 10*former {
		t.Errorf("%d files were opened for 10 incremental backups", n)
	}
}

// TestNewLeaderContinues checks that an election costs neither a full backup nor a history, and that
// a truncated log costs only the full backup.
func TestNewLeaderContinues(t *testing.T) {
	t.Parallel()
	l := scheduledLeader(t)
	l.restart()
	l.writeCovered()
	if n := l.store.states(); n != 1 {
		t.Errorf("%d full backups after an election", n)
	}
	l.restart()
	l.append(2)
	l.log.Truncate()
	l.writeCovered()
	if c := l.cluster(); len(c.Histories) != 1 || len(c.Newest().Gaps()) != 1 || l.store.states() != 2 {
		t.Errorf("after a truncation: %d histories, gaps %v, %d full backups", len(c.Histories), c.Newest().Gaps(), l.store.states())
	}
}

// TestOlderCopyOfTheData starts a member from an older copy, which wins the same term again.
func TestOlderCopyOfTheData(t *testing.T) {
	t.Parallel()
	for _, writes := range []int{1, 5, 9} { // fewer than were lost, as many, and more
		for _, truncate := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d writes, truncated %v", writes, truncate), func(t *testing.T) {
				t.Parallel()
				l := scheduledLeader(t)
				putBack := l.copyData()
				l.restart()
				l.append(4)
				l.writeCovered()
				lost, err := l.o.Core.Copies.Head(t.Context())
				if err != nil {
					t.Fatal(err)
				}

				again := putBack()
				again.append(writes)
				if again.log.Status().Term != lost.Term {
					t.Fatal("the copy did not win the same term")
				}
				if truncate {
					again.log.Truncate()
				}
				if err := again.checkHistory(t.Context(), lost.Position); !errors.Is(err, ErrDiverged) {
					t.Errorf("a standby with the lost writes: %v", err)
				}
				again.until("a new history", again.covered)
				c := again.cluster()
				if len(c.Histories) != 2 || c.Histories[0].Last().Index != lost.Index || len(c.Histories[0].Gaps())+len(c.Newest().Gaps()) != 0 {
					t.Errorf("histories: %+v", c.Histories)
				}
				if got := again.abandoned(); got == nil || *got != c.Histories[0].ID {
					t.Errorf("abandoned history: got %v, want %s", got, c.Histories[0].ID)
				}
			})
		}
	}
}

func TestCheckHistoryWithoutLog(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	head := func() state.Position {
		h, err := l.o.Core.Copies.Head(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return h.Position
	}
	within := head()
	l.append(1)
	end := head()
	l.log.Elect()
	election := head()
	l.append(1)
	current := head()
	l.append(1)
	l.log.Truncate()
	beyond := end.Next(state.Entry{Index: end.Index + 1, Term: end.Term, Data: []byte("lost")})
	for name, c := range map[string]struct {
		at   state.Position
		want error
	}{
		"within an ended term":    {within, nil},
		"at the end of a term":    {end, nil},
		"within the current term": {current, nil},
		"at an election":          {election, ErrHistoryUnknown},
		"beyond the term's end":   {beyond, ErrDiverged},
		"without a digest":        {state.Position{Index: within.Index, Term: within.Term}, nil},
		"ahead, without a digest": {state.Position{Index: 1000, Term: current.Term}, ErrDiverged},
	} {
		if err := l.checkHistory(t.Context(), c.at); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

// TestNewKeys checks that one key opens the chain after the code or the recipients have changed.
func TestNewKeys(t *testing.T) {
	t.Parallel()
	identity, err := backupfile.NewIdentity()
	if err != nil {
		t.Fatal(err)
	}
	_, recipient, err := backupfile.IdentityKeys(identity)
	if err != nil {
		t.Fatal(err)
	}
	l := scheduledLeader(t)
	l.writeCovered()
	if _, err := l.CreateRecovery(t.Context(), l.o.System); err != nil {
		t.Fatal(err)
	}
	l.writeCovered()
	if _, err := l.SetSchedule(t.Context(), l.o.System, backuptypes.ScheduleRequest{To: "place", Every: 3600, Log: 1, Keep: 7200, Recipients: []string{recipient}}); err != nil {
		t.Fatal(err)
	}
	l.writeCovered()
	listing, err := l.List(t.Context(), l.o.System, backuptypes.ListQuery{})
	if err != nil {
		t.Fatal(err)
	}
	code, err := l.recoveryCodeID(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	h := listing.Clusters[0].Histories[0]
	if r := h.Ranges; len(r) != 3 || len(h.Gaps) != 0 || r[0].Code == code || r[1].Code != code || len(r[1].Recipients) != 0 ||
		len(r[2].Recipients) != 1 || r[2].UntilIndex != l.log.Status().Applied {
		t.Errorf("%+v", h)
	}
}

// TestRetentionAndClock runs a schedule past its retention period, and then lets the clock jump.
func TestRetentionAndClock(t *testing.T) {
	t.Parallel()
	l := scheduledLeader(t)
	nextFull := func(after time.Duration) {
		previous := l.chain.base
		l.pass(after)
		l.append(1)
		l.until("a full backup", func() bool { return l.chain.base != previous && l.covered() })
		if err := l.cleanUp(t.Context(), l.store, l.chain.schedule, l.chain.history, l.clock(), true); err != nil {
			t.Fatal(err)
		}
	}
	for range 4 {
		nextFull(time.Hour)
	}
	if n := l.store.states(); n != 3 {
		t.Fatalf("%d full backups for two hours", n)
	}
	nextFull(365 * 24 * time.Hour)
	if n := l.store.states(); n != 4 {
		t.Errorf("%d full backups after the jump", n)
	}
	nextFull(-365 * 24 * time.Hour) // and the schedule continues when it is corrected
}
