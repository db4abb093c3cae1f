package replica

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

func TestSilence(t *testing.T) {
	t.Parallel()
	x := newLonely(t)
	x.elect()
	expect := func(what string, id uint64, missed int, answered bool) {
		t.Helper()
		if m, a := x.missedHeartbeats(id); m != missed || a != answered {
			t.Errorf("%s: %d heartbeats missed, answered %t; want %d, %t", what, m, a, missed, answered)
		}
	}
	for range 5 {
		x.hear(&pb.Message{Type: pb.MsgHeartbeatResp.Enum(), From: new(uint64(2)), Term: new(uint64(2))})
		x.hear(&pb.Message{Type: pb.MsgHeartbeatResp.Enum(), From: new(uint64(3)), Term: new(uint64(1))})
		x.hear(&pb.Message{Type: pb.MsgPreVote.Enum(), From: new(uint64(4)), Term: new(uint64(2))})
		x.Tick()
		x.turn()
	}
	expect("it answers every heartbeat", 2, 0, true)
	expect("it answers an earlier leader", 3, 4, true)
	expect("it sends, but does not hear the leader", 4, 4, true)

	x.hear(deposed(2, 2))
	x.turn()
	expect("a new term", 3, 0, false)
}
