package state

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// StoreCopy is the part of a snapshot that etcd has too, as its clients see it: SpaceEtcd with its values in plain text, users, roles,
// members and alarms. It is good until the snapshot is closed.
type StoreCopy struct {
	SnapshotInfo
	CompactRevision int64 // -1: never compacted
	Auth            *AuthView
	Members         []Member
	Removed         []uint64 // ids of former members
	Alarms          []Alarm

	rows       *Snapshot
	space      *mvcc.Space
	history    *mvcc.History
	encryption *Encryption
}

// StoreCopy returns what the snapshot holds of etcd's store.
func (s *Snapshot) StoreCopy() (*StoreCopy, error) {
	c := &StoreCopy{SnapshotInfo: s.info, rows: s}
	cluster, _, err := loadCluster(s.rows)
	if err != nil {
		return nil, err
	}
	c.Members, c.Removed, c.Alarms = cluster.list(), cluster.removed, cluster.alarms
	if c.Auth, err = loadAuth(s.rows); err != nil {
		return nil, err
	}
	if c.space, err = mvcc.OpenSpace(s.rows, mvcc.SpaceEtcd); err != nil {
		return nil, err
	}
	c.CompactRevision = c.space.CompactRevision()
	if c.history, err = mvcc.OpenHistory(s.rows, mvcc.SpaceEtcd); err != nil {
		return nil, err
	}
	authorities, err := mvcc.OpenSpace(s.rows, mvcc.SpaceCA)
	if err != nil {
		return nil, err
	}
	// Out of the same rows: what the machine has in force by now may be another configuration.
	c.encryption, err = s.machine.loadEncryption(func(q mvcc.Query) (mvcc.Page, error) { return authorities.Read(s.rows, q) }, cluster)
	return c, err
}

// Leases returns up to limit leases with ID >= from, by ID.
func (c *StoreCopy) Leases(from int64, limit int) ([]mvcc.Lease, error) {
	return c.space.Leases(c.rows.rows, from, limit)
}

// Changes is mvcc.History.Changes.
func (c *StoreCopy) Changes(ctx context.Context, f func(*mvcc.Change) error) error {
	return c.history.Changes(ctx, func(v *mvcc.Change) error {
		if err := c.open(v); err != nil {
			return err
		}
		return f(v)
	})
}

// Sizes is mvcc.History.Sizes.
func (c *StoreCopy) Sizes(ctx context.Context, size func(*mvcc.Change) int, f func(v *mvcc.Change, size int) error) error {
	return c.history.Sizes(ctx, func(v *mvcc.Change) (int, error) {
		if err := c.open(v); err != nil {
			return 0, err
		}
		return size(v), nil
	}, f)
}

// open puts the value into plain text.
func (c *StoreCopy) open(v *mvcc.Change) error {
	if c.encryption == nil || v.Deleted {
		return nil
	}
	if c.encryption.Set == nil {
		return ErrEncryptionUnreadable
	}
	plain, _, err := c.encryption.Set.Decrypt(v.Key, v.Value)
	if err != nil {
		var f *fault.Error
		if !errors.As(err, &f) {
			return err
		}
		return f.WithHint("key %q at revision %d: %s; if that is an old version, compact a later revision", v.Key, v.ModRevision, f.Hint)
	}
	v.Value = plain
	return nil
}
