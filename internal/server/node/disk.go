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

// disk manages the contents of a member's data directory: its identity, Raft log, state and audit
// log.
type disk struct {
	config    *config.Config
	env       Env
	data      *datadir.Dir
	fail      func(error)             // called on fatal storage engine errors
	onCorrupt func(repair.Corruption) // called when the state is corrupt; must not block

	info  bootstrap.Info
	store *replica.Store // the Raft log
	force bool           // --force-new-cluster takes effect at this start
}

const (
	memberInfoName = datadir.MemberName
	replacesName   = "replaces" // bootstrap.Info of a replacement member, written before its log exists
)

func (d *disk) storeOptions() replica.StoreOptions {
	o := d.data.StoreOptions()
	o.FlushEntries, o.KeepEntries = d.config.Raft.SnapshotCount, d.config.Raft.CatchUpEntries
	o.SegmentBytes = d.env.SegmentBytes
	return o
}

// open opens the Raft log of an existing member, or creates a log for the new member that create
// returns.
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
		return fmt.Errorf("member identity file: %w", err)
	}
	if ok {
		if err := json.Unmarshal(data, &d.info); err != nil {
			return fmt.Errorf("member identity file: %w", err)
		}
		if d.info.Mode != d.config.Mode {
			return d.errOtherMode(d.info.Mode)
		}
		if d.data.Fresh() {
			return datadir.ErrDamaged.WithHint("%s belongs to member %x but contains no Raft log or state, and Holdfast will not reinitialize the directory. Remove the member from its cluster, move the directory away and join as a new member", d.data.Root(), d.info.Member)
		}
	}
	if !ok && d.data.HasAuditRecord() { // memberInfo is written before the audit log is created
		return datadir.ErrDamaged.WithHint("%s cannot be opened without the file %s/%s, which identifies the member and records how it was created. "+
			"Restore the file from a copy of this directory. If the cluster has other members, you can instead remove this member, move the directory away and join again", d.data.Root(), datadir.SealedFiles, memberInfoName)
	}
	if !d.data.Fresh() {
		if d.store, err = replica.Open(o); err != nil || !ok {
			return err
		}
		if d.info.Cluster != d.store.Cluster() || d.info.Member != d.store.Member() {
			return datadir.ErrDamaged.WithHint("the Raft log belongs to member %x of cluster %x, but %s/%s belongs to member %x of cluster %x", d.store.Member(), d.store.Cluster(), datadir.SealedFiles, memberInfoName, d.info.Member, d.info.Cluster)
		}
		return nil
	}
	f, err := create(ctx)
	if err != nil {
		return err
	}
	return d.create(o, f)
}

// create creates the Raft log and the initial state of a new member.
func (d *disk) create(o replica.StoreOptions, f *bootstrap.Member) (err error) {
	if f.Replaces { // memberInfo is written after the log, and nothing else records this
		if err := d.data.StoreJSON(replacesName, f.Info); err != nil {
			return fmt.Errorf("member identity file: %w", err)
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

// errOtherMode returns the error for a data directory that was created in a different server mode.
func (d *disk) errOtherMode(made config.Mode) error {
	return fault.New(fault.Conflict, "the data directory was created by a different command").
		WithHint("%s was created by `holdfast %s`, which has different access rules: start the member with that command", d.data.Root(), made)
}

// keepInfo writes memberInfo if it does not exist, either because the member is new or because the
// member crashed between creating its log and writing the file.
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

// adviseOverlaid adds a hint to err if the data fails verification because an older copy was
// written over it, as happens after a failed `kubeadm upgrade`. The data argument may be nil.
func adviseOverlaid(data *datadir.Dir, err error) error {
	if data == nil || fault.From(err).Kind != fault.Corrupt || errors.Is(err, datadir.ErrDamaged) || !data.Overlaid() {
		return err
	}
	return fault.Advise(err, replica.ErrRolledBack.WithHint("the file timestamps show that an older copy was put back over newer files in %s, so two states are mixed; the copy itself may be intact. "+
		"Move everything except the key encryption key (KEK) out of that directory, restore the copy into it, and restart. Writes made after the copy was taken are lost. "+
		"If the other members have a quorum, remove this member and add it again instead. If nothing was copied, the data is corrupt: see docs/cluster/disk-failures.md", data.Root()))
}

// advise adds a hint to err if the other members reject this data directory, either because the
// member previously used a different directory or because another process is running on a copy.
func (d *disk) advise(err error) error {
	if errors.Is(err, replica.ErrDuplicateMember) {
		hint := "another process is running on a copy of the data directory %s, but a member must have exactly one directory. " +
			"Delete this copy, and use an empty directory to join as a new member"
		if d.config.Mode != config.ModeConsul {
			hint += ". To turn the copy into a separate cluster, start it once with --force-new-cluster on a host that cannot reach the original cluster"
		}
		return fault.Advise(err, replica.ErrDuplicateMember.WithHint(hint, d.data.Root()))
	}
	if !errors.Is(err, replica.ErrOtherDirectory) || d.store == nil {
		return err
	}
	member := HexID(d.store.Member())
	hint := "the cluster still lists member %s, but %s is not the data directory that it used before. Entries that the member acknowledged are missing, so it must not vote. "
	switch d.config.Mode {
	case config.ModeServer:
		hint += "Move the directory away and join again: run `holdfast token create` on a running member, then start this member with --join-file"
		return fault.Advise(err, replica.ErrOtherDirectory.WithHint(hint, member, d.data.Root()))
	case config.ModeConsul:
		return fault.Advise(err, replica.ErrOtherDirectory.WithHint("move the data directory %s away and restart; this server then joins as a new member", d.data.Root()))
	case config.ModeEtcd:
		if t := d.config.TLS.Peer; t.Given() && t.TrustedCAFile != "" {
			hint += "Move the directory away and restart; the other members readmit this member because its certificate proves its identity"
			return fault.Advise(err, replica.ErrOtherDirectory.WithHint(hint, member, d.data.Root()))
		}
		hint += "Remove it with `etcdctl member remove %s`, add it again with `etcdctl member add " +
			"NAME --peer-urls=URL`, move the directory away and restart with --initial-cluster-state=existing"
	}
	return fault.Advise(err, replica.ErrOtherDirectory.WithHint(hint, member, d.data.Root(), member))
}
