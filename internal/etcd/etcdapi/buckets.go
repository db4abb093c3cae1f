package etcdapi

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"math"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/etcd/etcdfile"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file generates the contents of each bucket in etcd's database file, in the format that etcd
// 3.4 to 3.7 read (docs/formats/etcd-file.md).

// fileVersion is the storage version in a snapshot. etcd refuses a version above its own, and
// releases before 3.6 ignore the row.
const fileVersion = "3.6.0"

// storeBuckets returns the buckets of the store, sorted by name.
func storeBuckets(ctx context.Context, s *state.StoreCopy) ([]etcdfile.Bucket, error) {
	alarms, err := alarmRows(s.Alarms)
	if err != nil {
		return nil, err
	}
	users, roles, err := authRows(s.Auth)
	if err != nil {
		return nil, err
	}
	members, removed, err := memberRows(s)
	if err != nil {
		return nil, err
	}
	meta, err := metaRows(s)
	if err != nil {
		return nil, err
	}
	enabled := []byte{0}
	if s.Auth.Enabled() {
		enabled[0] = 1
	}
	return []etcdfile.Bucket{
		rowBucket("alarm", alarms),
		rowBucket("auth", []etcdfile.Row{textRow("authEnabled", enabled), textRow("authRevision", fixed64(s.Auth.Revision()))}),
		rowBucket("authRoles", roles),
		rowBucket("authUsers", users),
		rowBucket("cluster", nil), // without a clusterVersion row, etcd uses its own version
		keyBucket(ctx, s),
		leaseBucket(s),
		rowBucket("members", members),
		rowBucket("members_removed", removed),
		rowBucket("meta", meta),
	}, nil
}

func rowBucket(name string, rows []etcdfile.Row) etcdfile.Bucket {
	slices.SortFunc(rows, func(a, b etcdfile.Row) int { return bytes.Compare(a.Key, b.Key) })
	return etcdfile.NewBucket(name, rows)
}

func textRow(key string, value []byte) etcdfile.Row {
	return etcdfile.Row{Key: []byte(key), Value: value}
}

func fixed64(v uint64) []byte { return binary.BigEndian.AppendUint64(nil, v) }

// appendRevision appends the bucket key of a change: the main revision, the sub-revision and, for a
// deletion, the tombstone marker.
func appendRevision(b []byte, revision int64, sub uint32, deleted bool) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(revision))
	b = binary.BigEndian.AppendUint64(append(b, '_'), uint64(sub))
	if deleted {
		b = append(b, 't')
	}
	return b
}

// keyBucket returns the bucket that contains every key version that is still readable.
func keyBucket(ctx context.Context, s *state.StoreCopy) etcdfile.Bucket {
	stored := func(v *mvcc.Change) *mvcc.KV {
		if v.Deleted {
			return &mvcc.KV{Key: v.Key}
		}
		return &v.KV
	}
	measure := func(v *mvcc.Change) int {
		kv := *stored(v)
		if kv.Value = nil; v.ValueLen == 0 {
			return sizeKV(&kv)
		}
		return sizeKV(&kv) + sizeMessage(v.ValueLen)
	}
	var key, value []byte
	return etcdfile.Bucket{
		Name: "key",
		Sizes: func(add func(key []byte, valueBytes int) error) error {
			return s.Sizes(ctx, measure, func(v *mvcc.Change, size int) error {
				key = appendRevision(key[:0], v.ModRevision, v.Sub, v.Deleted)
				return add(key, size)
			})
		},
		Rows: func(add func(key, value []byte) error) error {
			return s.Changes(ctx, func(v *mvcc.Change) error {
				key = appendRevision(key[:0], v.ModRevision, v.Sub, v.Deleted)
				value = appendKVFields(value[:0], stored(v))
				return add(key, value)
			})
		},
	}
}

// leasePage is the number of leases read at a time.
const leasePage = 1000

// leaseBucket returns the bucket of leases. IDs are ordered as unsigned numbers, so negative IDs
// come last.
func leaseBucket(s *state.StoreCopy) etcdfile.Bucket {
	rows := func(add func(key, value []byte) error) error {
		for _, ids := range [...]struct{ from, to int64 }{{0, math.MaxInt64}, {math.MinInt64, -1}} {
			for from, more := ids.from, true; more; {
				leases, err := s.Leases(from, leasePage)
				if err != nil {
					return err
				}
				more = len(leases) == leasePage
				for _, l := range leases {
					if l.ID > ids.to {
						more = false
						break
					}
					// leasepb.Lease
					value := appendInt(appendInt(appendInt(nil, 1, l.ID), 2, l.TTL), 3, l.Remaining)
					if err := add(fixed64(uint64(l.ID)), value); err != nil {
						return err
					}
					more = more && l.ID != ids.to
					from = l.ID + 1
				}
			}
		}
		return nil
	}
	return etcdfile.Bucket{Name: "lease", Rows: rows, Sizes: func(add func(key []byte, valueBytes int) error) error {
		return rows(func(key, value []byte) error { return add(key, len(value)) })
	}}
}

func alarmRows(alarms []state.Alarm) ([]etcdfile.Row, error) {
	rows := make([]etcdfile.Row, len(alarms))
	for i, a := range alarms {
		key, err := proto.Marshal(&pb.AlarmMember{MemberID: a.Member, Alarm: alarmType(a.Kind)})
		if err != nil {
			return nil, err
		}
		rows[i].Key = key
	}
	return rows, nil
}

func authRows(v *state.AuthView) (users, roles []etcdfile.Row, err error) {
	for _, name := range v.Users() {
		u, _ := v.User(name)
		value, err := proto.Marshal(&authpb.User{
			Name: []byte(name), Password: u.PasswordHash(), Roles: u.Roles, Options: &authpb.UserAddOptions{NoPassword: u.NoPassword},
		})
		if err != nil {
			return nil, nil, err
		}
		users = append(users, textRow(name, value))
	}
	for _, name := range v.Roles() {
		role := &authpb.Role{Name: []byte(name)}
		if name != state.RootName { // root has all permissions implicitly
			perms, _ := v.Role(name)
			for _, p := range perms {
				role.KeyPermission = append(role.KeyPermission, permissionProto(p))
			}
		}
		value, err := proto.Marshal(role)
		if err != nil {
			return nil, nil, err
		}
		roles = append(roles, textRow(name, value))
	}
	return users, roles, nil
}

// storedMember is a member as etcd stores it.
type storedMember struct {
	ID         uint64   `json:"id"`
	PeerURLs   []string `json:"peerURLs"`
	IsLearner  bool     `json:"isLearner,omitempty"`
	Name       string   `json:"name,omitempty"`
	ClientURLs []string `json:"clientURLs,omitempty"`
}

func memberRows(s *state.StoreCopy) (members, removed []etcdfile.Row, err error) {
	for _, m := range s.Members {
		value, err := json.Marshal(storedMember{m.ID, m.PeerURLs, m.Learner, m.Name, m.ClientURLs})
		if err != nil {
			return nil, nil, err
		}
		members = append(members, textRow(strconv.FormatUint(m.ID, 16), value))
	}
	for _, id := range s.Removed {
		removed = append(removed, textRow(strconv.FormatUint(id, 16), []byte("removed")))
	}
	return members, removed, nil
}

// storedVoters is the Raft configuration as etcd stores it.
type storedVoters struct {
	Voters    []uint64 `json:"voters,omitempty"`
	Learners  []uint64 `json:"learners,omitempty"`
	AutoLeave bool     `json:"auto_leave"`
}

func metaRows(s *state.StoreCopy) ([]etcdfile.Row, error) {
	voters, err := json.Marshal(storedVoters{Voters: s.Voters, Learners: s.Learners})
	if err != nil {
		return nil, err
	}
	rows := []etcdfile.Row{
		textRow("confState", voters),
		textRow("consistent_index", fixed64(s.Index)),
		textRow("term", fixed64(s.Term)),
		textRow("storageVersion", []byte(fileVersion)),
	}
	if s.CompactRevision >= 0 {
		at := appendRevision(nil, s.CompactRevision, 0, false)
		rows = append(rows, textRow("scheduledCompactRev", at), textRow("finishedCompactRev", at))
	}

	schedule, err := backupSchedule(s)
	if schedule != nil {
		rows = append(rows, textRow(etcdfile.BackupScheduleKey, schedule))
	}
	return rows, err
}

// backupSchedule returns the row of the active or suspended backup schedule, or nil. The credentials
// of the destination are in another row.
func backupSchedule(s *state.StoreCopy) ([]byte, error) {
	for _, key := range []string{caspace.ScheduleRow, caspace.SuspendedScheduleRow} {
		page, err := s.ReadCA(caspace.Key([]byte(key)))
		if err != nil {
			return nil, err
		}
		if len(page.KVs) > 0 {
			return page.KVs[0].Value, nil
		}
	}
	return nil, nil
}
