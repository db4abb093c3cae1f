package replica

import (
	"reflect"
	"testing"

	"go.etcd.io/raft/v3"
)

func TestLateResponseConfirmsOnlyEarlierReads(t *testing.T) {
	t.Parallel()
	m := new(Member)
	early, first := m.Read(), m.reads.start(7, 0)
	if m.reads.retry(0); !m.reads.needRound() {
		t.Fatal("a round without a response is not repeated")
	}
	late, second := m.Read(), m.reads.start(7, 2)
	m.Read()
	var out Effects
	for i, context := range [][]byte{first, first, second, second} {
		m.reads.done(7, raft.ReadState{Index: uint64(10 + i), RequestCtx: context}, &out)
	}
	if want := []ReadDone{{10, []uint64{early}}, {12, []uint64{late}}}; !reflect.DeepEqual(out.Reads, want) {
		t.Errorf("got %v, want %v", out.Reads, want)
	}
}
