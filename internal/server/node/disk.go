package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/replica"
)

// disk is what a member keeps in its data directory: who it is, its log, its state and its audit record.
type disk struct {
	config  *config.Config
	env     Env
	data    *datadir.Dir
	fail    func(error)         // is told of fatal faults of the storage engine
	damaged func(repair.Damage) // is told of damage of the state; must not block

	info  bootstrap.Info
	store *replica.Store // the log
}

const (
	memberInfoName = datadir.MemberName
	replacesName   = "replaces" // bootstrap.Info of a member that replaces a lost one, from before it has a log
)

func (d *disk) storeOptions() replica.StoreOptions {
	return replica.StoreOptions{
		FS: d.env.FS, Dir: d.data.Root(), Ring: d.data.Ring(), Logger: d.env.Log,
		FlushEntries: d.config.Raft.SnapshotCount, KeepEntries: d.config.Raft.CatchUpEntries,
	}
}

// open opens the log of an existing member, or creates one for the new member that create returns.
func (d *disk) open(ctx context.Context, create func(context.Context) (*bootstrap.Member, error)) error {
	o := d.storeOptions()
	if err := d.refuseStandby(); err != nil {
		return err
	}
	if next, err := d.next(o); err != nil || next != nil {
		return errors.Join(err, d.becomeNext(o, next))
	}
	data, ok, err := d.data.Load(memberInfoName)
	if err != nil {
		return fmt.Errorf("who this member is: %w", err)
	}
	if ok {
		if err := json.Unmarshal(data, &d.info); err != nil {
			return fmt.Errorf("who this member is: %w", err)
		}
		if d.info.Mode != d.config.Mode {
			return d.errOtherMode(d.info.Mode)
		}
		if d.data.Fresh() {
			return datadir.ErrDamaged.WithHint("%s belongs to member %x but has no log and no state. Holdfast does not start afresh over it; remove the member from its cluster, move the directory away and join as a new member", d.data.Root(), d.info.Member)
		}
	}
	if !ok && d.data.HasAuditRecord() { // memberInfo is written before the record begins
		return datadir.ErrDamaged.WithHint("%s has no file %s/%s, which says who its member is and how it was made; without it Holdfast does not open it. "+
			"Put the file back from a copy of this directory; in a cluster, remove the member, move the directory away and join anew", d.data.Root(), datadir.SealedFiles, memberInfoName)
	}
	if !d.data.Fresh() {
		if d.store, err = replica.Open(o); err != nil || !ok {
			return err
		}
		if d.info.Cluster != d.store.Cluster() || d.info.Member != d.store.Member() {
			return datadir.ErrDamaged.WithHint("the log belongs to member %x of cluster %x, %s/%s to %x of %x", d.store.Member(), d.store.Cluster(), datadir.SealedFiles, memberInfoName, d.info.Member, d.info.Cluster)
		}
		return nil
	}
	f, err := create(ctx)
	if err != nil {
		return err
	}
	return d.create(o, f)
}

// create creates the log and the first state of a new member.
func (d *disk) create(o replica.StoreOptions, f *bootstrap.Member) (err error) {
	if f.Replaces { // memberInfo is written after the log, and neither the log nor the configuration says this
		if err := d.data.StoreJSON(replacesName, f.Info); err != nil {
			return fmt.Errorf("who this member is: %w", err)
		}
	}
	boot := replica.Bootstrap{Cluster: f.Cluster, Member: f.Member, Voters: f.Voters}
	d.store, err = replica.Create(o, boot, func(dir string) error { return d.buildState(dir, f) })
	if err != nil {
		return err
	}
	d.info = f.Info
	return nil
}

// errOtherMode returns the fault for a directory that another command has created.
func (d *disk) errOtherMode(made config.Mode) error {
	return fault.New(fault.Conflict, "the data directory was made by another command").
		WithHint("%s was created by `holdfast %s`, which has other rules for rights: start it with that command", d.data.Root(), made)
}

// keepInfo writes memberInfo if it does not exist: the member is new, or it crashed after creating its log and before writing this file.
func (d *disk) keepInfo() error {
	if d.info.Mode != "" {
		return nil
	}
	var made bootstrap.Info
	if _, err := d.data.LoadJSON(replacesName, &made); err != nil {
		return err
	}
	d.info.Mode, d.info.Cluster, d.info.Member = d.config.Mode, d.store.Cluster(), d.store.Member()
	d.info.Replaces = made.Replaces && made.Cluster == d.info.Cluster && made.Member == d.info.Member
	if d.config.Mode == config.ModeEtcd {
		d.info.Token = d.config.Bootstrap.Token
	}
	data, err := json.Marshal(d.info)
	if err != nil {
		return err
	}
	if err := d.data.Store(memberInfoName, data); err != nil {
		return err
	}
	return d.data.Release()
}

// adviseOverlaid names the cause if data does not verify because an older copy was written over it,
// as after a failed `kubeadm upgrade`. data may be nil.
func adviseOverlaid(data *datadir.Dir, err error) error {
	if data == nil || fault.From(err).Kind != fault.Corrupt || errors.Is(err, datadir.ErrDamaged) || !data.Overlaid() {
		return err
	}
	return fault.Advise(err, replica.ErrRolledBack.WithHint("the file times show that an older copy was put back over newer files in %s, so two states are mixed; the copy itself may be good. "+
		"Move everything out of that directory, keep the sealing key, copy the copy into the empty directory, and start again. The writes since the copy are lost. "+
		"If the cluster has other members with a quorum, remove this member and add it again instead. If nothing was copied, the data is corrupt: see docs/cluster/troubleshooting.md", data.Root()))
}

// advise adds a hint if the other members refuse this data directory: it is not the one that the member had before, or another
// process uses a copy of it.
func (d *disk) advise(err error) error {
	if errors.Is(err, replica.ErrDuplicateMember) {
		hint := "a copy of the data directory %s is in use by a process that still answers: each directory belongs to one member. " +
			"Remove this copy; a new member joins with an empty directory"
		if d.config.Mode != config.ModeConsul {
			hint += ". To make a cluster of its own from the copy, start it once with --force-new-cluster where it reaches no member of this one"
		}
		return fault.Advise(err, replica.ErrDuplicateMember.WithHint(hint, d.data.Root()))
	}
	if !errors.Is(err, replica.ErrOtherDirectory) || d.store == nil {
		return err
	}
	member := HexID(d.store.Member())
	hint := "the cluster still lists member %s, and this directory (%s) is not the one that it had: entries that the member had acknowledged are missing here, so it may not vote. "
	switch d.config.Mode {
	case config.ModeServer:
		hint += "Move the directory away and join anew: `holdfast token create` on a running member, then --join-file here"
		return fault.Advise(err, replica.ErrOtherDirectory.WithHint(hint, member, d.data.Root()))
	case config.ModeConsul:
		return fault.Advise(err, replica.ErrOtherDirectory.WithHint("move the data directory %s away and start again: this server joins as a new one", d.data.Root()))
	case config.ModeEtcd:
		if t := d.config.TLS.Peer; t.Given() && t.TrustedCAFile != "" {
			hint += "Move the directory away and start again: the other members take it in anew, because its certificate proves who it is"
			return fault.Advise(err, replica.ErrOtherDirectory.WithHint(hint, member, d.data.Root()))
		}
		hint += "Remove it with `etcdctl member remove %s`, add it anew with `etcdctl member add " +
			"NAME --peer-urls=URL`, move the directory away and start again with --initial-cluster-state=existing"
	}
	return fault.Advise(err, replica.ErrOtherDirectory.WithHint(hint, member, d.data.Root(), member))
}
