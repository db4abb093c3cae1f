package restore

import (
	"bytes"
	"os"
	"testing"
	"time"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestLaterFilesMayHaveRotatedSigner(t *testing.T) {
	t.Parallel()
	identity, err := age.GenerateHybridIdentity()
	check(t, err)
	s := newScheduled(t)
	_, err = s.service.SetSchedule(t.Context(), testSystem(), backuptypes.ScheduleRequest{
		To: s.dir, Every: 86400, Log: 1, Keep: 30 * 86400, Recipients: []string{identity.Recipient().String()}, OverSocket: true,
	})
	check(t, err)
	s.nextDay()
	a := s.write("a")
	keys := backupfile.Keys{Identities: []age.Identity{identity}, Signer: s.restores(Options{}, "a").Info.Signer}
	_, err = s.service.Rotate(t.Context(), testSystem())
	check(t, err)
	s.cover()
	b := s.write("b")

	from, err := Find(t.Context(), Options{From: s.dir, Now: s.now, Keys: keys, Time: a.time})
	check(t, err)
	l, err := from.Load(t.Context(), memoryEngine(t))
	check(t, err)
	if len(l.Unreadable) != 0 || l.Known.Before(b.time) {
		t.Errorf("known until %v, unreadable %+v; want everything read until %v", l.Known, l.Unreadable, b.time)
	}
}

// The entry may have been a revocation, so the operator must learn that it was skipped.
func TestUndecodableLaterEntryIsReported(t *testing.T) {
	t.Parallel()
	l := &Loaded{}
	l.record(backupfile.Info{Time: time.Unix(100, 0)})
	l.Carryover = newCarryover(memoryEngine(t), l)
	w := laterWalk{l: l}
	info := backupfile.Info{Index: 1, Time: time.Unix(200, 0)}
	check(t, w.add(increment{info: info, entries: []backupfile.Entry{{Index: 1, Term: 1, Data: []byte("not a batch")}}}))
	if u := l.Unreadable; len(u) != 1 || u[0].From.Unix() != 100 || u[0].Until.Unix() != 200 {
		t.Errorf("unreadable = %+v, want one interval from second 100 to second 200", u)
	}
}

func TestFinalFullBackupCoversGap(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	a, b := s.write("a"), s.write("b")
	s.nextDay()
	check(t, os.Remove(b.file))
	l := s.restores(Options{Revision: a.revision}, "a")
	if u, want := l.Unreadable, b.time.Add(24*time.Hour); len(u) != 1 || !u[0].Covered || l.Known.Before(want) {
		t.Errorf("known until %v, unreadable %+v; want %v or later, and one covered interval", l.Known, u, want)
	}
}

// After a gap, no state machine recognizes the second copy of a batch.
func TestResentLaterBatchIsIgnored(t *testing.T) {
	t.Parallel()
	f := newFormer(t)
	f.mark()
	f.put("backup/schedule", "first")
	f.put("backup/schedule", "second")
	e := memoryEngine(t)
	_, err := state.ReadSnapshot(bytes.NewReader(f.moment), e)
	check(t, err)
	l := newCarryover(e, &Loaded{Info: backupfile.Info{Index: f.index}})
	for i, entry := range []backupfile.Entry{f.log[0], f.log[1], f.log[0]} {
		entry.Index = f.index + 2 + uint64(i)
		check(t, l.addEntry(entry))
	}
	if rows := l.assumed.Rows; len(rows) != 2 || string(rows[1].After) != "second" {
		t.Errorf("assumed %+v, want each write once", rows)
	}
}
