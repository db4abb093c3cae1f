package etcdimport

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// describe writes a data directory of member 1 of cluster 7 and reads it. snapshot may be nil.
func describe(t *testing.T, kept database, snapshot []byte, fill func(*segment)) *Member {
	t.Helper()
	dir := t.TempDir()
	kept.write(t, filepath.Join(dir, "snap", "db"))
	if snapshot != nil {
		check(t, os.WriteFile(filepath.Join(dir, "snap", "1.snap"), snapshot, 0o600))
	}
	s := &segment{}
	s.record(recordChecksum, nil)
	s.record(recordIdentity, append(varint(1, 1), varint(2, 7)...))
	fill(s)
	check(t, os.Mkdir(filepath.Join(dir, "wal"), 0o700))
	check(t, os.WriteFile(filepath.Join(dir, "wal", fmt.Sprintf("%016x-%016x.wal", 0, 0)), s.Bytes(), 0o600))
	d, m, err := OpenMember(dir, "")
	check(t, err)
	check(t, d.Close())
	return m
}

// TestEntriesWithoutEffect: etcd 3.4 does not record the index of an entry that changes no key.
func TestEntriesWithoutEffect(t *testing.T) {
	t.Parallel()
	type request = pb.InternalRaftRequest
	put := []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a")}}}}
	putIf := func(key string, modified int64) *request {
		is := &pb.Compare{Key: []byte(key), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: modified}}
		return &request{Txn: &pb.TxnRequest{Compare: []*pb.Compare{is}, Success: put}}
	}
	remove := func(key, end string) *request {
		return &request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}
	}
	grant := func(id int64) *request { return &request{LeaseGrant: &pb.LeaseGrantRequest{ID: id}} }
	revoke := func(id int64) *request { return &request{LeaseRevoke: &pb.LeaseRevokeRequest{ID: id}} }
	leased := &request{Put: &pb.PutRequest{Key: []byte("a"), Lease: 8}}
	for name, c := range map[string]struct {
		requests  []*request
		reflected bool
	}{
		"a compaction":           {[]*request{{Compaction: &pb.CompactionRequest{Revision: 6}}}, true},
		"a stored lease":         {[]*request{grant(7)}, true},
		"a missing lease":        {[]*request{grant(8)}, false},
		"a lease that has ended": {[]*request{grant(8), revoke(8)}, true},
		"a lease still stored":   {[]*request{revoke(7)}, false},
		"a lease granted again":  {[]*request{revoke(7), grant(7)}, false},
		"a put without a lease":  {[]*request{leased}, true},
		"a put within its lease": {[]*request{grant(8), leased, revoke(8)}, false},
		"a deleted key":          {[]*request{remove("c", "")}, true},
		"a live key":             {[]*request{remove("b", "\x00")}, false},
		"a failed comparison":    {[]*request{putIf("a", 3), putIf("c", 7)}, true},
		"a true comparison":      {[]*request{putIf("a", 7)}, false},
		"a creation":             {[]*request{putIf("c", 0)}, false},
		"a user":                 {[]*request{{AuthUserAdd: &pb.AuthUserAddRequest{Name: "x"}}}, false},
	} {
		last := uint64(40 + len(c.requests))
		m := describe(t, sample(), nil, func(s *segment) {
			for i, r := range c.requests {
				data, err := proto.Marshal(r)
				check(t, err)
				s.entry(uint64(41+i), 0, data)
			}
			s.record(recordState, varint(3, last))
			s.record(recordSnapshot, varint(1, last)) // its own, not one that it has received
		})
		if c.reflected && (m.Applied != last || m.Unapplied != 0) || !c.reflected && (m.Applied != 40 || m.Unapplied != last) {
			t.Errorf("%s: applied %d, unapplied %d", name, m.Applied, m.Unapplied)
		}
	}
}

func TestMembers(t *testing.T) {
	t.Parallel()
	text := func(id uint64) []byte { return fmt.Appendf(nil, `{"id":%d,"peerURLs":["http://%[1]d"]}`, id) }
	add := func(s *segment, term, index, id uint64) {
		s.record(recordEntry, slices.Concat(varint(1, 1), varint(2, term), varint(3, index), field(4, append(varint(3, id), field(4, text(id))...))))
	}
	restore := func(s *segment) { add(s, 1, 1, 1); add(s, 1, 2, 2); s.record(recordSnapshot, varint(1, 2)) }
	kept := sample()
	for _, id := range []uint64{1, 2, 3, 9} { // 9 is left over from before the restore
		kept.set("members", fmt.Append(nil, id), text(id))
	}
	snapshot := field(2, field(2, append(field(1, append(varint(1, 1), varint(1, 2)...)), varint(2, 2)...)))
	for name, c := range map[string]struct {
		fill     func(*segment)
		restored bool
		want     []uint64
	}{
		"restored":          {restore, true, []uint64{1, 2}},
		"restored and used": {func(s *segment) { restore(s); add(s, 2, 3, 3) }, false, []uint64{1, 2, 3}},
		"never elected":     {func(s *segment) { add(s, 1, 1, 1); add(s, 1, 2, 2) }, false, []uint64{1, 2}},
	} {
		m := describe(t, kept, snapshot, c.fill)
		var ids []uint64
		for _, member := range m.Members {
			ids = append(ids, member.ID)
		}
		if m.Cluster != 7 || m.ID != 1 || m.Restored != c.restored || !slices.Equal(ids, c.want) {
			t.Errorf("%s: %+v", name, m)
		}
	}
}
