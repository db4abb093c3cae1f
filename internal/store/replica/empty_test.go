package replica

import (
	"errors"
	"testing"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// TestEmptyVoterNeverLeads: after an import, a majority of the voters can wait for the first state. They vote for the member that
// has it, and none of them begins a cluster without it.
func TestEmptyVoterNeverLeads(t *testing.T) {
	r := emptyCluster(t).create(1, nil, nil).r
	r.log.setConf(confState([]Peer{{ID: 1}, {ID: 2}, {ID: 3}}))
	if err := r.startMember(r.log, 0); err != nil {
		t.Fatal(err)
	}
	m := r.member
	for range 100 {
		m.Tick()
	}
	if m.role != raft.StateFollower {
		t.Fatalf("it is %v", m.role)
	}
	two := uint64(2)
	if err := m.Step(&pb.Message{Type: pb.MsgVote.Enum(), From: &two, To: new(uint64(1)), Term: &two, Index: &two, LogTerm: new(uint64(1))}); err != nil {
		t.Fatal(err)
	}
	if m.Take(); m.vote != 2 {
		t.Errorf("it has voted for %d", m.vote)
	}
	if err := r.store.log.append(&hardState{term: 2, vote: 2}, nil); err != nil {
		t.Fatal(err)
	}
	if err := r.store.Force([]Change{ledgerChange(Remove, Peer{ID: 2}), ledgerChange(Remove, Peer{ID: 3})}); !errors.Is(err, errNothingToForce) {
		t.Errorf("forced to go on alone: %v", err)
	}
}
