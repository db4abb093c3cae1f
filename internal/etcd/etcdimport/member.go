package etcdimport

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"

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
	// LogDir is the directory of the write-ahead log.
	LogDir string
}

// OpenMember opens the data directory of a stopped etcd, or its "member" subdirectory. Unlike Open,
// it accepts unapplied writes, because another member may have applied them.
func OpenMember(dir, walDir string) (*Database, *Member, error) {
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
	m, err := d.describe(dir, cmp.Or(walDir, filepath.Join(dir, "wal")))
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

func (d *Database) describe(dir, walDir string) (*Member, error) {
	applied, err := d.applied()
	if err != nil {
		return nil, err
	}
	from := applied
	index, configured := newestSnapshot(filepath.Join(dir, "snap"))
	if len(configured) > 0 {
		from = min(from, index)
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
	if m.Members, err = d.members(t, configured); err != nil {
		return nil, err
	}
	slices.SortFunc(m.Members, func(a, b state.Member) int { return cmp.Compare(a.ID, b.ID) })
	return m, nil
}

// members lists the members of the cluster. configured holds the member IDs in the latest Raft
// snapshot, if there is one. The IDs are needed because a restore by etcd 3.4 leaves the previous
// cluster's members in the database, although those members are not in the Raft configuration.
func (d *Database) members(t *tail, configured []uint64) (members []state.Member, err error) {
	if t.restored() {
		for _, a := range t.added {
			m, err := decodeMember(a.member)
			if err != nil {
				return nil, ErrCorrupt.WithHint("invalid member in the write-ahead log: %v", err)
			}
			members = append(members, m)
		}
		return members, nil
	}
	var m state.Member
	err = d.view(func(tx *bolt.Tx) error {
		return rows(tx, bucketMembers, func(_, v []byte) (err error) {
			m, err = decodeMember(v)
			return err
		}, func() error {
			if len(configured) == 0 || slices.Contains(configured, m.ID) || slices.ContainsFunc(t.added, func(a addition) bool { return a.id == m.ID }) {
				members = append(members, m)
			}
			return nil
		})
	})
	return members, err
}

func decodeMember(text []byte) (state.Member, error) {
	var m struct {
		ID        uint64   `json:"id"`
		Name      string   `json:"name"`
		PeerURLs  []string `json:"peerURLs"`
		IsLearner bool     `json:"isLearner"`
	}
	err := json.Unmarshal(text, &m)
	return state.Member{ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs, Learner: m.IsLearner}, err
}

// newestSnapshot returns the index and the members of the newest Raft snapshot in dir. It returns
// no members if there is no readable snapshot.
func newestSnapshot(dir string) (index uint64, members []uint64) {
	files, _ := os.ReadDir(dir)
	for _, f := range slices.Backward(files) {
		if filepath.Ext(f.Name()) == ".snap" {
			data, _ := os.ReadFile(filepath.Join(dir, f.Name()))
			return decodeSnapshot(data)
		}
	}
	return 0, nil
}

func decodeSnapshot(file []byte) (index uint64, members []uint64) {
	metadata := bytesField(bytesField(file, 2), 2)
	err := fields(bytesField(metadata, 1), func(n protowire.Number, id uint64, _ []byte) {
		if (n == 1 || n == 2) && id != 0 { // voters and learners
			members = append(members, id)
		}
	})
	if err != nil {
		return 0, nil
	}
	return numberField(metadata, 2), members
}

// Digest returns a hash of everything that Load reads, and the newest revision. Two databases with
// the same digest load into the same state.
func (d *Database) Digest() (digest string, revision int64, err error) {
	h := sha256.New()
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
	return hex.EncodeToString(h.Sum(nil)), max(revision, 1), err
}
