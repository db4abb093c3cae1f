package member

import (
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// openState opens the state directory named by the log's marker file. Regardless of Info,
// `holdfast etcd` never opens a state created by `holdfast server`, because the data would be
// served in plaintext to any client. Likewise, `holdfast server` never opens a state created by
// `holdfast etcd`.
func (d *Disk) openState(o state.Options) (*state.Machine, error) {
	engine, err := d.OpenEngine(d.Store.StateDir())
	if err != nil {
		return nil, err
	}
	machine, err := d.OpenMachine(engine, o)
	if err != nil {
		return nil, errors.Join(err, engine.Close())
	}
	if secure := machine.Secure(); secure != (d.Config.Mode == config.ModeServer) {
		made := config.ModeEtcd // or ModeConsul, but Info has already been checked
		if secure {
			made = config.ModeServer
		}
		return nil, errors.Join(d.errOtherMode(made), machine.Close(), engine.Close())
	}
	if err := d.CheckSite(machine); err != nil {
		return nil, errors.Join(err, machine.Close(), engine.Close())
	}
	if err := d.skipEntry(machine); err != nil {
		return nil, errors.Join(err, machine.Close(), engine.Close())
	}
	return machine, nil
}

// StateStart returns the options for opening the member's state.
func (d *Disk) StateStart(o state.Options) *repair.Start {
	return &repair.Start{
		Store: d.Store, Fail: d.Fail, Logger: d.Env.Log,
		Open:   func() (*state.Machine, error) { return d.openState(o) },
		Use:    func(e *storage.Engine) (*state.Machine, error) { return d.OpenMachine(e, o) },
		Self:   state.Member{ID: d.MemberID(), Name: d.Config.Name, PeerURLs: d.Config.Advertise.Peer.Strings()},
		Secure: d.Config.Mode == config.ModeServer, Alone: d.Force,
	}
}

// OpenMachine opens the state in e.
func (d *Disk) OpenMachine(e *storage.Engine, o state.Options) (*state.Machine, error) {
	o.Workers = lookUpInParallel
	m, err := state.Open(e, o)
	if err != nil {
		return nil, err
	}
	if enc := m.Encryption(); enc != nil && enc.Err != nil {
		d.Env.Log.Error("failed to decrypt the cluster's encryption configuration; stored values will not be served", "error", enc.Err)
	}
	return m, nil
}

// OpenEngine opens the storage engine of the state in dir.
func (d *Disk) OpenEngine(dir string) (*storage.Engine, error) {
	return d.Data.OpenEngine(d.Store, dir, d.Fail, func(err error) { d.OnCorrupt(repair.Corruption{Dir: dir, Err: err, Needed: true}) })
}

// skipEntry makes the state machine skip the entry given by --skip-entry.
func (d *Disk) skipEntry(m *state.Machine) error {
	if d.Config.SkipEntry == "" {
		return nil
	}
	id, err := state.ParseEntryID(d.Config.SkipEntry)
	if err != nil {
		return fmt.Errorf("--skip-entry: %w", err)
	}
	already, err := m.Skip(id)
	if err != nil {
		return fmt.Errorf("--skip-entry %s: %w", id, err)
	}
	if already {
		d.Env.Log.Warn("the entry has already been skipped; remove --skip-entry before the next start", "entry", id.String())
	} else {
		d.Env.Log.Warn("a Raft log entry will be skipped; every member must skip the same entry", "entry", id.String())
	}
	return nil
}

// OpenRecord opens the audit log.
func (d *Disk) OpenRecord() (*audit.Record, error) {
	o := audit.Options{FS: d.Data.FS(), Dir: d.Data.AuditDir(), Ring: d.Data.Ring(), Now: d.Env.Now, Logger: d.Env.Log, Name: d.Config.Name}
	targets, err := d.Config.Audit.Targets()
	if err != nil {
		return nil, err
	}
	for _, t := range targets {
		o.Subscribers = append(o.Subscribers, t.Name)
	}
	if d.Store != nil {
		o.Member = admintypes.HexID(d.MemberID())
	}
	return audit.Open(o)
}

// Size returns the size of the disk of the data directory, or 0 if it is unknown.
func (d *Disk) Size() int64 {
	_, total, _ := d.Data.Space().Usage() // free reports the error
	return total
}

// Free returns the free space on the disk of the data directory.
func (d *Disk) Free() (int64, error) { return d.Data.Space().Free() }
