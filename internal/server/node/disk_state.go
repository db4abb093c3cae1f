package node

import (
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// openState opens the state directory named by the log's marker file. Regardless of memberInfo,
// `holdfast etcd` never opens a state created by `holdfast server`, because the data would be
// served in plaintext to any client. Likewise, `holdfast server` never opens a state created by
// `holdfast etcd`.
func (d *disk) openState(o state.Options) (*state.Machine, error) {
	engine, err := d.openEngine(d.store.StateDir())
	if err != nil {
		return nil, err
	}
	machine, err := d.openMachine(engine, o)
	if err != nil {
		return nil, errors.Join(err, engine.Close())
	}
	if secure := machine.Secure(); secure != (d.config.Mode == config.ModeServer) {
		made := config.ModeEtcd // or ModeConsul, but memberInfo has already been checked
		if secure {
			made = config.ModeServer
		}
		return nil, errors.Join(d.errOtherMode(made), machine.Close(), engine.Close())
	}
	if err := d.skipEntry(machine); err != nil {
		return nil, errors.Join(err, machine.Close(), engine.Close())
	}
	return machine, nil
}

// start returns the options for opening the member's state.
func (d *disk) start(o state.Options) *repair.Start {
	return &repair.Start{
		Store: d.store, Fail: d.fail, Logger: d.env.Log,
		Open:   func() (*state.Machine, error) { return d.openState(o) },
		Use:    func(e *storage.Engine) (*state.Machine, error) { return d.openMachine(e, o) },
		Self:   state.Member{ID: d.store.Member(), Name: d.config.Name, PeerURLs: d.config.Advertise.Peer.Strings()},
		Secure: d.config.Mode == config.ModeServer, Alone: d.force,
	}
}

// openMachine opens the state in e.
func (d *disk) openMachine(e *storage.Engine, o state.Options) (*state.Machine, error) {
	m, err := state.Open(e, o)
	if err != nil {
		return nil, err
	}
	if enc := m.Encryption(); enc != nil && enc.Err != nil {
		d.env.Log.Error("failed to decrypt the cluster's encryption configuration; stored values will not be served", "error", enc.Err)
	}
	return m, nil
}

func (d *disk) openEngine(dir string) (*storage.Engine, error) {
	return d.data.OpenEngine(d.store, dir, d.fail, func(err error) { d.onCorrupt(repair.Corruption{Dir: dir, Err: err, Needed: true}) })
}

// skipEntry makes the state machine skip the entry given by --skip-entry.
func (d *disk) skipEntry(m *state.Machine) error {
	if d.config.SkipEntry == "" {
		return nil
	}
	id, err := state.ParseEntryID(d.config.SkipEntry)
	if err != nil {
		return fmt.Errorf("--skip-entry: %w", err)
	}
	already, err := m.Skip(id)
	if err != nil {
		return fmt.Errorf("--skip-entry %s: %w", id, err)
	}
	if already {
		d.env.Log.Warn("the entry has already been skipped; remove --skip-entry before the next start", "entry", id.String())
	} else {
		d.env.Log.Warn("a Raft log entry will be skipped; every member must skip the same entry", "entry", id.String())
	}
	return nil
}

// openRecord opens the audit log.
func (d *disk) openRecord() (*audit.Record, error) {
	o := audit.Options{FS: d.env.FS, Dir: d.data.AuditDir(), Ring: d.data.Ring(), Now: d.env.Now, Logger: d.env.Log, Name: d.config.Name}
	targets, err := d.config.Audit.Targets()
	if err != nil {
		return nil, err
	}
	for _, t := range targets {
		o.Subscribers = append(o.Subscribers, t.Name)
	}
	if d.store != nil {
		o.Member = HexID(d.store.Member())
	}
	return audit.Open(o)
}

// size returns the size of the disk of the data directory, or 0 if it is unknown.
func (d *disk) size() int64 {
	_, total, _ := d.data.Space().Usage() // free reports the error
	return total
}

// free returns the free space on the disk of the data directory.
func (d *disk) free() (int64, error) { return d.data.Space().Free() }
