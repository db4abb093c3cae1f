package storage

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// eagerDB requests a second compaction as soon as it has started a deferred compaction.
type eagerDB struct {
	s       *scheduler
	waits   bool
	started int
}

func (*eagerDB) GetAllowedWithoutPermission() int { return 4 }

func (d *eagerDB) GetWaitingCompaction() (bool, pebble.WaitingCompaction) {
	return d.waits, pebble.WaitingCompaction{}
}

func (d *eagerDB) Schedule(pebble.CompactionGrantHandle) bool {
	d.started++
	if ok, _ := d.s.TrySchedule(); ok {
		d.started++
	}
	return true
}

func TestNearlyFullVolumeRunsOneCompaction(t *testing.T) {
	t.Parallel()
	s := newScheduler(func() {}, func() bool { return false }, func() bool { return true })
	db := &eagerDB{s: s}
	s.db = db
	s.opened()
	s.grant() // must release the slot that it does not use
	db.waits = true
	if s.grant(); db.started != 1 {
		t.Errorf("%d compactions have started, want 1", db.started)
	}
}

// patientDB has one compaction that waits.
type patientDB struct {
	optional, started bool
}

func (*patientDB) GetAllowedWithoutPermission() int { return 1 }

func (d *patientDB) GetWaitingCompaction() (bool, pebble.WaitingCompaction) {
	return !d.started, pebble.WaitingCompaction{Optional: d.optional}
}

func (d *patientDB) Schedule(pebble.CompactionGrantHandle) bool {
	d.started = true
	return true
}

func TestBusyEnginePausesAfterCompactingTombstones(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                                        string
		took, later                                 time.Duration
		required, requested, overdue, cramped, blob bool
		waits                                       bool
	}{
		{name: "an optional compaction", took: time.Second, later: 5 * time.Second, waits: true},
		{name: "after the pause", took: 100 * time.Millisecond, later: 2 * time.Second},
		{name: "after the writes have ended", took: time.Minute, later: busyFlushGap},
		{name: "a required compaction", took: time.Second, required: true},
		{name: "during a defragmentation", took: time.Second, requested: true},
		{name: "with overdue blob files", took: time.Second, overdue: true},
		{name: "on a nearly full volume", took: time.Second, cramped: true},
		{name: "while large values are deleted", took: time.Second, blob: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, db := newScheduler(func() {}, func() bool { return c.overdue }, func() bool { return c.cramped }), &patientDB{optional: !c.required}
			s.db = db
			s.opened()
			s.flushed(pebble.FlushInfo{})
			s.applied(&Batch{freesBlobs: c.blob})
			s.compacted(pebble.CompactionInfo{Reason: tombstoneReason, TotalDuration: c.took})
			if c.requested {
				s.manual.Add(1)
			}
			wait.For(t.Context(), c.later)
			if s.grant(); db.started == c.waits || c.waits && !s.waiting.Load() {
				t.Errorf("%s: started = %t and polling = %t, want waiting = %t", c.name, db.started, s.waiting.Load(), c.waits)
			}
		})
	}
}

// Pebble names the kind of a compaction only in a text.
func TestPebbleNamesCompactionsOfTombstones(t *testing.T) {
	t.Parallel()
	e, err := Open(Options{FS: vfs.NewMem(), Dir: "engine"})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	for _, deletes := range []bool{false, true} {
		b := e.NewBatch()
		for i := range 20_000 {
			if key := fmt.Appendf(nil, "%08d", i); deletes && i%2 == 0 {
				b.Delete(key)
			} else {
				b.Set(key, key)
			}
		}
		if err := errors.Join(e.Apply(b), b.Close(), e.Flush()); err != nil {
			t.Fatal(err)
		}
	}
	testkit.Eventually(t, "a compaction of tombstones", func() error {
		if e.scheduler.restUntil.Load() == 0 {
			return fmt.Errorf("no compaction had the reason %q", tombstoneReason)
		}
		return nil
	})
}
