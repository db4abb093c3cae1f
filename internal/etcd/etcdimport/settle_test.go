package etcdimport

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// The database has applied entry 40. Entries 41 and 42 follow.
func TestOnlyCommittedEntriesWithoutEffectCountAsApplied(t *testing.T) {
	t.Parallel()
	read := []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a")}}}}
	put := []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a")}}}}
	missing := []*pb.Compare{{Key: []byte("a"), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{}}}
	failedCreate, err := proto.Marshal(&pb.InternalRaftRequest{Txn: &pb.TxnRequest{Compare: missing, Success: put, Failure: read}})
	check(t, err)
	for commit, unapplied := range map[uint64]uint64{41: 42, 42: 0} {
		m := describe(t, sample(), snapshotFile(40), func(s *segment) {
			s.entry(41, 0, nil)
			s.entry(42, 0, failedCreate)
			s.record(recordState, varint(3, commit))
		})
		if m.Applied != commit || m.Unapplied != unapplied {
			t.Errorf("commit index %d: applied %d, unapplied %d; want %d and %d", commit, m.Applied, m.Unapplied, commit, unapplied)
		}
	}
}
