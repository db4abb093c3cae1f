package state

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// StoreCopy is the client-visible etcd data in a snapshot: SpaceEtcd with plaintext values, users,
// roles, members and alarms. A StoreCopy is valid until the snapshot is closed.
type StoreCopy struct {
	SnapshotInfo
	CompactRevision int64 // -1 if never compacted
	Auth            *AuthView
	Members         []Member
	Removed         []uint64 // IDs of removed members
	Alarms          []Alarm

	rows       *Snapshot
	space      *mvcc.Space
	ca         *mvcc.Space
	history    *mvcc.History
	encryption *Encryption
}

// StoreCopy returns the etcd data in the snapshot.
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
	if c.ca, err = mvcc.OpenSpace(s.rows, mvcc.SpaceCA); err != nil {
		return nil, err
	}
	// Load the configuration from the snapshot, because the machine's active configuration may have
	// changed since.
	c.encryption, err = s.machine.loadEncryption(c.ReadCA, cluster)
	return c, err
}

// ReadCA reads SpaceCA as of the snapshot. That keyspace contains secrets.
func (c *StoreCopy) ReadCA(q mvcc.Query) (mvcc.Page, error) {
	return c.ca.Read(c.rows.rows, q)
}

// Leases returns up to limit leases with ID >= from, sorted by ID.
func (c *StoreCopy) Leases(from int64, limit int) ([]mvcc.Lease, error) {
	return c.space.Leases(c.rows.rows, from, limit)
}

// Changes is like mvcc.History.Changes, but decrypts the values.
func (c *StoreCopy) Changes(ctx context.Context, f func(*mvcc.Change) error) error {
	return c.history.Changes(ctx, func(v *mvcc.Change) error {
		if err := c.decrypt(v); err != nil {
			return err
		}
		return f(v)
	})
}

// Sizes is like mvcc.History.Sizes. The size function must use ValueLen, which is the length of the
// decrypted value.
func (c *StoreCopy) Sizes(ctx context.Context, size func(*mvcc.Change) int, f func(v *mvcc.Change, size int) error) error {
	return c.history.Sizes(ctx, c.encryption != nil, func(v *mvcc.Change) (int, error) {
		if err := c.decrypt(v); err != nil {
			return 0, err
		}
		return size(v), nil
	}, f)
}

// decrypt decrypts the value in place.
func (c *StoreCopy) decrypt(v *mvcc.Change) error {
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
		return f.WithHint("key %q at revision %d: %s; if this is an old version of the key, compact to a later revision", v.Key, v.ModRevision, f.Hint)
	}
	v.Value, v.ValueLen = plain, len(plain)
	return nil
}
