package etcdimport

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"hash"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/store/state"
)

// Member describes a stopped etcd member and its cluster, as recorded in its data directory.
type Member struct {
	Cluster, ID uint64
	Members     []state.Member // sorted by ID, without client URLs
	// Restored reports whether `etcdutl snapshot restore` wrote the directory and etcd has not used
	// it since.
	Restored bool
	// Applied is the index up to which all entries are reflected in the database.
	Applied uint64
	// Unapplied is the index of the last entry after Applied that may change data, or 0 if there is
	// none.
	Unapplied uint64
	// Term and Last are the highest term and log index that the member has seen.
	Term, Last uint64
	// Commit is the highest index that the member knew to be committed.
	Commit uint64
	// Corrupt reports whether the cluster's CORRUPT alarm is raised.
	Corrupt bool
	// Voters is the number of voters according to the database, or 0 if it is unknown. If Restored
	// is set, it describes the cluster in which the snapshot was taken.
	Voters int
	// LogDir is the directory of the write-ahead log.
	LogDir string
}

// OpenMember opens the data directory of a stopped etcd, or its "member" subdirectory. Unlike Open,
// it accepts unapplied writes, because another member may have applied them.
func OpenMember(dir, walDir string) (*Database, *Member, error) {
	return openMember(dir, walDir, true)
}

// openMember is like OpenMember, but leaves Members empty unless withMembers is set.
func openMember(dir, walDir string, withMembers bool) (*Database, *Member, error) {
	if isDir(filepath.Join(dir, "member")) {
		dir = filepath.Join(dir, "member")
	}
	if !isDir(filepath.Join(dir, "snap")) {
		return nil, nil, ErrNotEtcd.WithHint("%s has no member/snap directory. Specify the --data-dir of a stopped etcd member, or a file created by `etcdctl snapshot save`", dir)
	}
	name := filepath.Join(dir, "snap", "db")
	if _, err := os.Stat(name); errors.Is(err, fs.ErrNotExist) {
		return nil, nil, ErrOldAPI.WithHint("%s does not exist, so the directory contains only etcd v2 data. The keys must first be moved to v3 with `etcdctl migrate` from etcd 3.4", name)
	}
	d, err := openFile(name)
	if err != nil {
		return nil, nil, err
	}
	d.dir = true
	m, err := d.describe(dir, cmp.Or(walDir, filepath.Join(dir, "wal")), withMembers)
	if err != nil {
		return nil, nil, errors.Join(err, d.Close())
	}
	return d, m, nil
}

// HasLog reports whether dir contains an etcd write-ahead log.
func HasLog(dir string) bool {
	names, _ := segments(dir) // a listing error is reported when the log is read
	return len(names) > 0
}

func (d *Database) describe(dir, walDir string, withMembers bool) (*Member, error) {
	applied, err := d.applied()
	if err != nil {
		return nil, err
	}
	listed, err := d.listedMembers()
	if err != nil {
		return nil, err
	}
	from, base := applied, configuration{}
	if withMembers {
		base = newestSnapshot(filepath.Join(dir, "snap"))
		from = min(from, base.index)
	}
	t, err := openLog(walDir, from, applied)
	if err != nil {
		return nil, err
	}
	m := &Member{Cluster: t.cluster, ID: t.member, Restored: t.restored(), LogDir: walDir}
	if m.Restored {
		m.Applied = t.snapshot
	} else if m.Applied, m.Unapplied, err = d.settle(t); err != nil {
		return nil, err
	}
	m.Commit = max(t.commit, t.snapshot, m.Applied)
	m.Term, m.Last = max(t.term, 1), max(t.last, m.Commit)
	if walDir != filepath.Join(dir, "wal") && m.Unapplied == 0 {
		// An unrelated or outdated log would make an incomplete database appear to be complete.
		if _, ok := listed[m.ID]; !ok && !m.Restored || max(t.last, t.commit) < applied {
			return nil, errOtherLog.WithHint("%s is the log of member %x and ends at entry %d, but the database has applied entry %d or does not list that member. "+
				"Specify the --wal-dir that etcd last used with this data directory. If the path is correct: %s", walDir, m.ID, t.last, applied, StopCleanly)
		}
	}
	if withMembers {
		if m.Members, err = t.members(base, listed); err != nil {
			return nil, err
		}
	}
	return m, d.view(func(tx *bolt.Tx) error {
		m.Voters = countVoters(tx.Bucket(bucketMeta).Get([]byte("confState")))
		return rows(tx, bucketAlarms, func(k, _ []byte) error {
			m.Corrupt = m.Corrupt || numberField(k, 2) == uint64(pb.AlarmType_CORRUPT)
			return nil
		}, func() error { return nil })
	})
}

// countVoters returns the number of voters in the row confState, or 0. etcd 3.4 lacks the row.
func countVoters(row []byte) int {
	var stored struct{ Voters []uint64 }
	if json.Unmarshal(row, &stored) != nil {
		return 0
	}
	return len(stored.Voters)
}

// Digest returns a hash of everything that Load reads, and the newest revision. Two databases with
// the same digest load into the same state.
func (d *Database) Digest() (digest string, revision int64, err error) {
	h := sha256.New()
	revision, err = d.hash(h)
	return hex.EncodeToString(h.Sum(nil)), revision, err
}

// Check reads the same bytes and returns the same revision and errors as Digest, but is much faster.
func (d *Database) Check() (revision int64, err error) {
	return d.hash(crc32.NewIEEE()) // unlike io.Discard, a checksum accesses the mapped pages
}

// hash writes everything that Load reads to h, and returns the newest revision.
func (d *Database) hash(h hash.Hash) (revision int64, err error) {
	h.Write([]byte("holdfast import 1")) // change this if Load starts to produce a different state from the same rows
	err = d.view(func(tx *bolt.Tx) error {
		revision = compactRevision(tx)
		h.Write(binary.BigEndian.AppendUint64(nil, uint64(revision)))
		var head []byte
		for i, bucket := range [][]byte{bucketKeys, bucketLeases, bucketAuth, bucketUsers, bucketRoles} {
			err := rows(tx, bucket, func(k, v []byte) error {
				if n, ok := decodeNumber(k); ok && i == 0 {
					revision = max(revision, int64(n))
				}
				head = binary.AppendUvarint(binary.AppendUvarint(append(head[:0], byte(i)), uint64(len(k))), uint64(len(v)))
				h.Write(head)
				h.Write(k)
				h.Write(v)
				return nil
			}, func() error { return nil })
			if err != nil {
				return err
			}
		}
		return nil
	})
	return max(revision, 1), err
}
