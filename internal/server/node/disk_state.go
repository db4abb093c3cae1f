package node

import (
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// openState opens the state directory that the log's marker names. A state that `holdfast server` created is never opened by `holdfast
// etcd`, which would serve it in plain text to everybody, and the other way round, whatever memberInfo says.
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
		made := config.ModeEtcd // or a Consul agent's, but memberInfo was checked before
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

// start returns how the member's state is opened.
func (d *disk) start(o state.Options) *repair.Start {
	return &repair.Start{
		Store: d.store, Fail: d.fail, Logger: d.env.Log,
		Open:   func() (*state.Machine, error) { return d.openState(o) },
		Use:    func(e *storage.Engine) (*state.Machine, error) { return d.openMachine(e, o) },
		Self:   state.Member{ID: d.store.Member(), Name: d.config.Name, PeerURLs: d.config.Advertise.Peer.Strings()},
		Secure: d.config.Mode == config.ModeServer, Alone: d.config.Bootstrap.ForceNewCluster,
	}
}

// openMachine opens the state in e.
func (d *disk) openMachine(e *storage.Engine, o state.Options) (*state.Machine, error) {
	m, err := state.Open(e, o)
	if err != nil {
		return nil, err
	}
	if enc := m.Encryption(); enc != nil && enc.Err != nil {
		d.env.Log.Error("the encryption configuration of the cluster cannot be decrypted: values of the store are not served", "error", enc.Err)
	}
	return m, nil
}

func (d *disk) openEngine(dir string) (*storage.Engine, error) {
	return d.data.OpenEngine(dir, d.fail, func(err error) { d.damaged(repair.Damage{Dir: dir, Err: err, Needed: true}) })
}

// skipEntry makes the machine skip the entry in --skip-entry.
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
		d.env.Log.Warn("the entry was skipped before: start this member without --skip-entry from now on", "entry", id.String())
	} else {
		d.env.Log.Warn("an entry of the log will be skipped: every member must skip it", "entry", id.String())
	}
	return nil
}

// openRecord opens the audit record.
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

// free returns the free space on the disk of the data directory.
func (d *disk) free() (int64, error) { return freeSpace(d.env.FS, d.data.Root()) }

// freeSpace returns the free space in the file system of dir. Some file systems in user space report a size of 0: they are not full, but
// their free space is unknown.
func freeSpace(fs vfs.FS, dir string) (int64, error) {
	u, err := fs.GetDiskUsage(dir)
	if err == nil && u.TotalBytes == 0 {
		err = errors.New("the file system does not report its size")
	}
	return int64(min(u.AvailBytes, math.MaxInt64)), err
}
