package etcdimport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	bolt "go.etcd.io/bbolt"

	"holdfast.dev/holdfast/internal/etcd/etcdfile"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Names of the buckets that the import reads.
var (
	bucketKeys   = []byte("key")
	bucketMeta   = []byte("meta")
	bucketLeases = []byte("lease")
	bucketAuth   = []byte("auth")
	bucketUsers  = []byte("authUsers")
	bucketRoles  = []byte("authRoles")

	bucketMembers = []byte("members")
	bucketRemoved = []byte("members_removed")
	bucketAlarms  = []byte("alarm")
)

// Imported summarizes the imported data.
type Imported struct {
	Revision, Compacted int64 // Compacted is -1 if etcd has never compacted
	Keys, Bytes         int64 // Bytes is the logical size, which counts against the quota
	Leases              int
	Users, Roles        int
	Authentication      bool // whether authentication is enabled
	Members             int  // size of the source cluster, whose other members may have newer writes; 0 unless the source was a data directory

	BackupSchedule string // see Database.BackupSchedule
}

// view runs f in a read transaction. A corrupt page can make bbolt panic or access unmapped memory,
// which view reports as an error.
func (d *Database) view(f func(tx *bolt.Tx) error) error {
	return d.db.View(func(tx *bolt.Tx) error { return guard(func() error { return f(tx) }) })
}

func guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = ErrCorrupt.WithHint("%v", r)
		}
	}()
	return f()
}

// rows calls decode and then f for each row of a bucket. A missing bucket is treated as empty. The
// row data is valid only during the calls. A panic in f itself is not treated as corruption.
func rows(tx *bolt.Tx, name []byte, decode func(k, v []byte) error, f func() error) error {
	b := tx.Bucket(name)
	if b == nil {
		return nil
	}
	c := b.Cursor()
	move := c.First
	for {
		more := false
		err := guard(func() error {
			k, v := move()
			if more = k != nil; !more {
				return nil
			}
			if err := decode(k, v); err != nil {
				return ErrCorrupt.WithHint("bucket %s: %v", name, err)
			}
			return nil
		})
		if err != nil || !more {
			return err
		}
		if err := f(); err != nil {
			return err
		}
		move = c.Next
	}
}

// number reads a row that holds a number. ok is false if the row does not exist.
func number(tx *bolt.Tx, bucket []byte, key string) (n uint64, ok bool) {
	b := tx.Bucket(bucket)
	if b == nil {
		return 0, false
	}
	return decodeNumber(b.Get([]byte(key)))
}

// applied returns the index of the last Raft entry applied to the database.
func (d *Database) applied() (index uint64, err error) {
	err = d.view(func(tx *bolt.Tx) error {
		index, _ = number(tx, bucketMeta, "consistent_index")
		return nil
	})
	return index, err
}

// BackupSchedule returns the backup schedule of the Holdfast cluster that wrote the snapshot, or nil.
// It is not part of the state that Load creates, because earlier releases must create the same state.
func (d *Database) BackupSchedule() (row []byte, err error) {
	err = d.view(func(tx *bolt.Tx) error {
		value := tx.Bucket(bucketMeta).Get([]byte(etcdfile.BackupScheduleKey))
		if len(value) > int(tx.Size()) {
			return ErrCorrupt.WithHint("bucket %s: %v", bucketMeta, errRow)
		}
		row = bytes.Clone(value)
		return nil
	})
	return row, err
}

// compactRevision returns the revision below which history has been discarded. etcd records this
// revision both before and after removing the rows.
func compactRevision(tx *bolt.Tx) int64 {
	rev := int64(-1)
	for _, key := range []string{"scheduledCompactRev", "finishedCompactRev"} {
		if n, ok := number(tx, bucketMeta, key); ok {
			rev = max(rev, int64(n))
		}
	}
	return rev
}

// Load imports the database into e, whose state must have just been created by state.Bootstrap. It
// calls progress with the number of bytes read.
func (d *Database) Load(ctx context.Context, e *storage.Engine, progress func(int64)) (*Imported, error) {
	f, err := d.begin(ctx, e, progress)
	if err != nil {
		return nil, err
	}
	if d.dir {
		err = d.view(func(tx *bolt.Tx) error {
			return rows(tx, bucketMembers, func(_, _ []byte) error { return nil }, func() error { f.Members++; return nil })
		})
		if err != nil {
			return nil, errors.Join(err, f.abort())
		}
	}
	return f.finish()
}

// importer is an import in progress.
type importer struct {
	e *storage.Engine
	l *mvcc.Loader
	Imported
	authRevision uint64 // revision of etcd's auth store
}

// finish completes the import and returns its summary.
func (f *importer) finish() (*Imported, error) {
	if err := f.l.Close(); err != nil {
		return nil, err
	}
	s := f.l.Space()
	leases, err := s.Leases(f.e, -1<<63, 0)
	f.Revision, f.Compacted, f.Keys, f.Bytes, f.Leases = s.Revision(), s.CompactRevision(), s.Keys(), s.Bytes(), len(leases)
	return &f.Imported, err
}

// begin imports the database into e and leaves the key loader open so that more revisions can be
// added.
func (d *Database) begin(ctx context.Context, e *storage.Engine, progress func(int64)) (*importer, error) {
	schedule, err := d.BackupSchedule()
	if err != nil {
		return nil, err
	}

	f := &importer{e: e, BackupSchedule: string(schedule)}
	err = d.db.View(func(tx *bolt.Tx) error {
		if err := f.users(tx); err != nil {
			return err
		}
		compacted := int64(-1)
		err := guard(func() error {
			compacted = compactRevision(tx)
			return nil
		})
		if err != nil {
			return err
		}
		if f.l, err = mvcc.NewLoader(e, mvcc.SpaceEtcd, compacted); err != nil {
			return err
		}
		var lease mvcc.Lease
		err = rows(tx, bucketLeases, func(_, v []byte) (err error) {
			lease, err = decodeLease(v)
			return err
		}, func() error {
			f.l.Lease(lease)
			return nil
		})
		if err != nil {
			return err
		}
		return f.keys(ctx, tx, compacted, progress)
	})
	if errors.Is(err, mvcc.ErrHistory) {
		err = ErrCorrupt.WithHint("%v", err)
	}
	if err != nil {
		return nil, errors.Join(err, f.abort())
	}
	return f, nil
}

// abort aborts the import after an error.
func (f *importer) abort() error {
	if f.l == nil {
		return nil
	}
	return f.l.Abandon()
}

// eachVersion calls f for each row of the key bucket. The version is valid only during the call.
func eachVersion(tx *bolt.Tx, f func(mvcc.Version) error) error {
	var v mvcc.Version
	var row []byte // f must not read the mapped file, because a corrupt page would cause a fault
	return rows(tx, bucketKeys, func(key, value []byte) (err error) {
		if len(value) > int(tx.Size()) {
			return errRow
		}
		row = append(row[:0], value...)
		v, err = decodeVersion(key, row)
		return err
	}, func() error { return f(v) })
}

func (f *importer) keys(ctx context.Context, tx *bolt.Tx, compacted int64, progress func(int64)) error {
	return f.l.AddAll(ctx, func(add func(mvcc.Version) error) error {
		return eachVersion(tx, func(v mvcc.Version) error {
			if len(v.Key) == 0 && v.ModRevision <= compacted { // `etcdutl snapshot restore --bump-revision` writes an empty key only to set the revision
				return nil
			}
			return errors.Join(ctx.Err(), add(v))
		})
	}, progress)
}

func (f *importer) users(tx *bolt.Tx) error {
	s := state.UserStore{Roles: map[string][]state.Permission{}}
	err := guard(func() error {
		if b := tx.Bucket(bucketAuth); b != nil {
			on := b.Get([]byte("authEnabled"))
			s.Enabled = len(on) == 1 && on[0] == 1
			s.Revision, _ = number(tx, bucketAuth, "authRevision")
		}
		return nil
	})
	if err != nil {
		return err
	}
	add := func() error { return nil }
	err = rows(tx, bucketUsers, func(_, v []byte) error {
		u, err := decodeUser(v)
		s.Users = append(s.Users, u)
		return err
	}, add)
	if err != nil {
		return err
	}
	err = rows(tx, bucketRoles, func(_, v []byte) error {
		name, permissions, err := decodeRole(v)
		s.Roles[name] = permissions
		return err
	}, add)
	if err != nil {
		return err
	}
	f.authRevision = s.Revision
	f.Users, f.Roles, f.Authentication = len(s.Users), len(s.Roles), s.Enabled
	if err := s.Load(f.e); err != nil {
		return fmt.Errorf("failed to import users and roles: %w", err)
	}
	return nil
}
