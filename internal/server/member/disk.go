package member

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Disk manages the contents of a member's data directory: its identity, Raft log, state and audit
// log.
type Disk struct {
	Config    *config.Config
	Env       Env
	Data      *datadir.Dir
	Fail      func(error)             // called on fatal storage engine errors
	OnCorrupt func(repair.Corruption) // called when the state is corrupt; must not block

	Info  bootstrap.Info
	Store *replica.Store // the Raft log
	Force bool           // --force-new-cluster takes effect at this start
}

// StoreOptions returns the configured options of the Raft log.
func (d *Disk) StoreOptions() replica.StoreOptions {
	o := d.Data.StoreOptions()
	o.FlushEntries, o.KeepEntries = d.Config.Raft.SnapshotCount, d.Config.Raft.CatchUpEntries
	o.SegmentBytes, o.ReserveBytes = d.Env.SegmentBytes, ReserveOf(d.Config)
	return o
}

// Open opens the Raft log of an existing member, or creates a log for the new member that create
// returns.
func (d *Disk) Open(ctx context.Context, create func(context.Context) (*bootstrap.Member, error)) error {
	o := d.StoreOptions()
	if err := d.refuseStandby(); err != nil {
		return err
	}
	if next, err := d.next(o); err != nil || next != nil {
		return errors.Join(err, d.becomeNext(o, next))
	}
	data, ok, err := d.Data.Load(layout.Member)
	if err != nil {
		return fmt.Errorf("member identity file: %w", err)
	}
	if ok {
		if err := json.Unmarshal(data, &d.Info); err != nil {
			return fmt.Errorf("member identity file: %w", err)
		}
		if d.Info.Mode != d.Config.Mode {
			return d.errOtherMode(d.Info.Mode)
		}
		if d.Data.Fresh() {
			return datadir.ErrDamaged.WithHint("%s belongs to member %x but contains no Raft log or state, and Holdfast will not reinitialize the directory. Remove the member from its cluster, move the directory away and join as a new member", d.Data.Root(), d.Info.Member)
		}
	}
	if !ok && d.Data.HasAuditRecord() { // Info is written before the audit log is created
		return datadir.ErrDamaged.WithHint("%s cannot be opened without the file %s/%s, which identifies the member and records how it was created. "+
			"Restore the file from a copy of this directory. If the cluster has other members, you can instead remove this member, move the directory away and join again", d.Data.Root(), layout.Sealed, layout.Member)
	}
	if !d.Data.Fresh() {
		if d.Store, err = replica.Open(o); err != nil || !ok {
			return err
		}
		if d.Info.Cluster != d.ClusterID() || d.Info.Member != d.MemberID() {
			return datadir.ErrDamaged.WithHint("the Raft log belongs to member %x of cluster %x, but %s/%s belongs to member %x of cluster %x", d.MemberID(), d.ClusterID(), layout.Sealed, layout.Member, d.Info.Member, d.Info.Cluster)
		}
		return nil
	}
	f, err := create(ctx)
	if err != nil || d.Store != nil { // a restore creates the log itself
		return err
	}
	return d.create(o, f)
}

// create creates the Raft log and the initial state of a new member.
func (d *Disk) create(o replica.StoreOptions, f *bootstrap.Member) (err error) {
	if f.Replaces { // Info is written after the log, and nothing else records this
		if err := d.Data.StoreJSON(layout.Replaces, f.Info); err != nil {
			return fmt.Errorf("member identity file: %w", err)
		}
	}
	boot := replica.Bootstrap{Cluster: f.Cluster, Member: f.Member, Voters: f.Voters}
	d.Store, err = replica.Create(o, boot, func(dir string) error { return d.buildState(dir, f) })
	if err != nil {
		return err
	}
	d.Info = f.Info
	return nil
}

// errOtherMode returns the error for a data directory that was created in a different server mode.
func (d *Disk) errOtherMode(made config.Mode) error {
	return fault.New(fault.Conflict, "the data directory was created by a different command").
		WithHint("%s was created by `holdfast %s`, which has different access rules: start the member with that command", d.Data.Root(), made)
}

// KeepInfo writes Info if it does not exist, either because the member is new or because the
// member crashed between creating its log and writing the file.
func (d *Disk) KeepInfo() error {
	if d.Info.Mode != "" {
		return nil
	}
	var made bootstrap.Info
	if _, err := d.Data.LoadJSON(layout.Replaces, &made); err != nil {
		return err
	}
	d.Info.Mode, d.Info.Cluster, d.Info.Member = d.Config.Mode, d.ClusterID(), d.MemberID()
	d.Info.Replaces = made.Replaces && made.Cluster == d.Info.Cluster && made.Member == d.Info.Member
	if d.Config.Mode == config.ModeEtcd {
		d.Info.Token = d.Config.Bootstrap.Token
	}
	if err := d.Data.StoreJSON(layout.Member, d.Info); err != nil {
		return err
	}
	return d.Data.Release()
}

// ClusterID returns the ID of the member's cluster.
func (d *Disk) ClusterID() uint64 { return d.Store.Cluster() }

// MemberID returns the member's ID.
func (d *Disk) MemberID() uint64 { return d.Store.Member() }

var errIsStandby = fault.New(fault.Conflict, "the data directory belongs to a standby of another cluster")

// refuseStandby refuses to start a member in the directory of a standby.
func (d *Disk) refuseStandby() error {
	_, exists, err := d.Data.Load(layout.Following)
	if err != nil || !exists {
		return err
	}
	return errIsStandby.WithHint("to start the standby, run `holdfast standby run`. To fail over to it, run `holdfast standby promote`. " +
		"To add this host to a cluster as a member, move the directory away and run `holdfast server --join-file TOKEN`")
}
