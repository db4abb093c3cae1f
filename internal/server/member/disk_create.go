package member

import (
	"cmp"
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// buildState creates a member's initial state in dir and syncs it to disk. An initial member starts
// with the first entry, the initial configuration, already applied. A joining member starts with
// nothing applied and waits for a snapshot or log entries.
func (d *Disk) buildState(dir string, f *bootstrap.Member) error {
	return d.FillState(dir, func(e *storage.Engine) error {
		err := state.Bootstrap(e, f.Cluster, f.Members, f.Level, f.Secure)
		if err == nil && len(f.Voters) > 0 {
			err = d.ApplyFirst(e, f.Member)
		}
		return err
	})
}

// CreateFilled creates the Raft log and a state that is populated by fill.
func (d *Disk) CreateFilled(f *bootstrap.Member, fill func(*storage.Engine) error) error {
	var failed error // the original error, before Create wraps it
	store, err := replica.Create(d.StoreOptions(), replica.Bootstrap{Cluster: f.Cluster, Member: f.Member, Voters: []uint64{f.Member}}, func(dir string) error {
		failed = d.FillState(dir, fill)
		return failed
	})
	d.Store = store
	return cmp.Or(failed, err)
}

// FillState creates a state in dir and populates it by calling fill.
func (d *Disk) FillState(dir string, fill func(*storage.Engine) error) error {
	e, err := d.OpenEngine(dir)
	if err != nil {
		return err
	}
	err = e.Load(func() error { return fill(e) })
	return errors.Join(err, e.Close())
}

// RecordOrigin creates the audit log with e as its first event. Without an audit log, the member
// would look as if the log had been deleted.
func (d *Disk) RecordOrigin(e audit.Event) error {
	record, err := d.OpenRecord()
	if err != nil {
		return err
	}
	e.Time, e.Who, e.Outcome = d.Env.Now(), Self.Name(), "done"
	if err = record.Commit(e); err != nil {
		err = fmt.Errorf("audit log: %w", err)
	}
	return errors.Join(err, record.Close())
}
