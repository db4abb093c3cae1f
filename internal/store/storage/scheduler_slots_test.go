package storage

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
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
