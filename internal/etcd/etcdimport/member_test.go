package etcdimport

import (
	"errors"
	"fmt"
	"hash/crc32"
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
		m := describe(t, sample(), snapshotFile(40), func(s *segment) {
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

// snapshotFile returns a .snap file in which member 1, at the URL "a", is the only voter.
func snapshotFile(index uint64) []byte {
	const store = `{"Root":{"Children":{"0":{"Children":{"members":{"Children":{"1":{"Children":{"raftAttributes":{"Value":"{\"peerURLs\":[\"a\"]}"}}}}}}}}}}`
	data := append(field(1, []byte(store)), field(2, append(field(1, varint(1, 1)), varint(2, index)...))...)
	return append(varint(1, uint64(crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)))), field(2, data)...)
}

func (s *segment) change(term uint64, c change) {
	s.record(recordEntry, slices.Concat(varint(1, 1), varint(2, term), varint(3, c.index), field(4, slices.Concat(varint(2, c.kind), varint(3, c.id), field(4, c.member)))))
}

func peerAt(url string) []byte { return fmt.Appendf(nil, `{"peerURLs":[%q]}`, url) }

// summary lists each member's ID and URL, followed by a question mark for a learner.
func summary(m *Member) (text string) {
	for _, member := range m.Members {
		if text += fmt.Sprintf(" %d%s", member.ID, member.PeerURLs[0]); member.Learner {
			text += "?"
		}
	}
	return text[1:]
}

// misleading returns a database that lacks member 1, and lists members 2 and 9 as learners.
func misleading() database {
	kept := sample()
	for _, id := range []int{2, 9} {
		kept.set("members", fmt.Append(nil, id), fmt.Appendf(nil, `{"id":%d,"peerURLs":["z"],"isLearner":true}`, id))
	}
	return kept
}

func TestMembersComeFromRaft(t *testing.T) {
	t.Parallel()
	promote := []byte(`{"isPromote":true}`)
	for name, c := range map[string]struct {
		changes []change // follow entry 41, which adds learner 2
		commit  uint64
		want    string
	}{
		"a learner":                {nil, 41, "1a 2b?"},
		"a promotion":              {[]change{{42, addVoter, 2, promote}}, 42, "1a 2b"},
		"an uncommitted promotion": {[]change{{42, addVoter, 2, promote}}, 41, "1a 2b?"},
		"an overwritten promotion": {[]change{{42, addVoter, 2, promote}, {42, removeMember, 5, nil}}, 42, "1a 2b?"},
		"an unknown member":        {[]change{{42, addVoter, 5, promote}}, 42, "1a 2b?"},
		"a moved learner":          {[]change{{42, updateMember, 2, peerAt("c")}}, 42, "1a 2c?"},
		"a URL in use":             {[]change{{42, addVoter, 3, peerAt("a")}, {43, updateMember, 2, peerAt("a")}}, 43, "1a 2b?"},
		"a replacement":            {[]change{{42, removeMember, 2, nil}, {43, addVoter, 2, peerAt("b")}, {44, addVoter, 3, peerAt("b")}}, 44, "1a 3b"},
		"too many learners":        {[]change{{42, addLearner, 3, peerAt("c")}, {43, addVoter, 4, peerAt("c")}}, 43, "1a 2b? 4c"},
	} {
		m := describe(t, misleading(), snapshotFile(40), func(s *segment) {
			s.change(2, change{41, addLearner, 2, peerAt("b")})
			for _, change := range c.changes {
				s.change(2, change)
			}
			s.record(recordState, append(varint(1, 6), varint(3, c.commit)...))
		})
		if got := summary(m); got != c.want || m.Cluster != 7 || m.ID != 1 || m.Term != 6 || m.Last < c.commit {
			t.Errorf("%s: got %q, want %q: %+v", name, got, c.want, m)
		}
	}
}

func TestMembersWithoutSnapshotFile(t *testing.T) {
	t.Parallel()
	corrupt := snapshotFile(40)
	corrupt[len(corrupt)-1] ^= 1
	initial := func(s *segment) {
		s.change(1, change{1, addVoter, 1, peerAt("a")})
		s.change(1, change{2, addVoter, 2, peerAt("b")})
	}
	restore := func(s *segment) { initial(s); s.record(recordSnapshot, varint(1, 2)) }
	for name, c := range map[string]struct {
		fill     func(*segment)
		restored bool
		want     string
	}{
		"never elected":     {initial, false, "1a 2b"},
		"restored":          {restore, true, "1a 2b"},
		"restored and used": {func(s *segment) { restore(s); s.change(2, change{3, addVoter, 3, peerAt("c")}) }, false, "1a 2b 3c"},
		"a snapshot record": {func(s *segment) { s.record(recordSnapshot, append(varint(1, 40), field(3, varint(1, 2))...)) }, false, "2z"},
	} {
		if m := describe(t, misleading(), corrupt, c.fill); m.Restored != c.restored || summary(m) != c.want {
			t.Errorf("%s: %+v", name, m)
		}
	}
	if _, err := (&tail{since: 30}).members(configuration{}, nil); !errors.Is(err, ErrCorrupt) {
		t.Errorf("a truncated log: %v", err)
	}
}

func TestCorruptAlarmIsReported(t *testing.T) {
	t.Parallel()
	for alarm, want := range map[pb.AlarmType]bool{pb.AlarmType_NOSPACE: false, pb.AlarmType_CORRUPT: true} {
		kept := sample()
		kept.set("alarm", append(varint(1, 1), varint(2, uint64(alarm))...), []byte{})
		if m := describe(t, kept, snapshotFile(40), func(*segment) {}); m.Corrupt != want {
			t.Errorf("%s: %+v", alarm, m)
		}
	}
}

// TestNamesComeFromLog matters because a member without a name is assumed not to have started.
func TestNamesComeFromLog(t *testing.T) {
	t.Parallel()
	for _, request := range [][]byte{
		slices.Concat(field(2, []byte("PUT")), field(3, []byte("/0/members/1/attributes")), field(4, []byte(`{"name":"n"}`))),
		field(1301, append(varint(1, 1), field(2, field(1, []byte("n")))...)),
	} {
		if m := describe(t, sample(), snapshotFile(40), func(s *segment) { s.entry(41, 0, request) }); m.Members[0].Name != "n" {
			t.Errorf("%q: %+v", request, m)
		}
	}
}
