package replica

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/raft/v3/raftpb"
)

// TestArriving: while a large message of the leader comes, a follower neither asks for an election nor lets the leader believe
// that it is gone; what others send does not keep it.
func TestArriving(t *testing.T) {
	const lead = 5
	m := &Member{cfg: MemberConfig{ID: 9, ElectionTicks: 10}, lead: lead, term: 7, elapsed: 8}
	m.Receiving(lead + 1)
	if m.elapsed != 8 || len(m.out.Messages) != 0 {
		t.Fatal("what another member sends is no sign of the leader")
	}
	for m.ticks = 1; m.ticks <= 10; m.ticks++ {
		m.elapsed++
		m.Receiving(lead)
		if m.elapsed != 0 {
			t.Fatal("the member still waits for the leader")
		}
	}
	if n := len(m.out.Messages); n < 3 || n > 5 {
		t.Fatalf("%d answers within an election timeout", n)
	}
	for _, x := range m.out.Messages {
		if x.GetType() != pb.MsgHeartbeatResp || x.GetTo() != lead || x.GetFrom() != 9 || x.GetTerm() != 7 {
			t.Fatalf("%v", x)
		}
	}
}

// TestAppendInParts: what does not fit into one frame is written as several, and whatever of them is on the disk when the
// member dies is a log that knows of no commit beyond its end.
func TestAppendInParts(t *testing.T) {
	for broken := 1; ; broken++ {
		mem := vfs.NewCrashableMem()
		var writes atomic.Int64 // the log prepares its next segment in the background
		var armed atomic.Bool
		disk := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if !armed.Load() || strings.HasSuffix(op.Path, "next.zero") || op.Kind != errorfs.OpFileWriteAt && op.Kind != errorfs.OpFileWrite {
				return nil
			}
			if writes.Add(1) == int64(broken) {
				return errors.New("the power is gone")
			}
			return nil
		}))
		s := newTestStore(t, disk)
		s.log.limits.frame = 1 << 10
		entries := entriesFrom(2, 1, 400, 400, 700, 20, 20, 20, 1500, 9)
		armed.Store(true)
		failed := s.log.append(&hardState{term: 1, vote: 1, commit: 9}, entries)
		armed.Store(false)
		if failed == nil {
			if err := s.log.sync(); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.log.abandon(); err != nil {
			t.Fatal(err)
		}
		again, err := reopen(t, mem)
		if err != nil {
			t.Fatalf("after write %d: %v", broken, err)
		}
		last, _ := again.log.LastIndex()
		if again.log.hard.commit > last {
			t.Errorf("after write %d: committed up to %d, and the log ends at %d", broken, again.log.hard.commit, last)
		}
		if failed == nil {
			want := logModel{start: position{1, 1}, entries: entries, hard: hardState{term: 1, vote: 1}}
			if err := want.differs(again.log); err != nil || again.log.hard.commit != 9 {
				t.Errorf("committed up to %d; %v", again.log.hard.commit, err)
			}
			if broken < 5 {
				t.Errorf("%d writes: the entries were not written in parts", broken-1)
			}
		}
		if err := again.Close(); err != nil {
			t.Fatal(err)
		}
		if failed == nil {
			return
		}
	}
}
