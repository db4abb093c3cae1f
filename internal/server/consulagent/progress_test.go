package consulagent

import (
	"testing"

	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/replica"
)

func TestRaftProgress(t *testing.T) {
	t.Parallel()
	first, second := new(node.Node), new(node.Node)
	var p raftProgress
	for _, sample := range []struct {
		name                 string
		member               *node.Node
		leads                bool
		term, own, forwarded uint64
		entries              int
		elected              bool
	}{
		{"entries before the first sample", first, true, 2, 7, 1, 8, true},
		{"an idle leader", first, true, 2, 7, 1, 0, false},
		{"own and forwarded entries", first, true, 2, 9, 4, 5, false},
		{"a follower", first, false, 3, 20, 4, 0, false},
		{"the leader again", first, true, 4, 21, 4, 1, true},
		{"a new term between two samples", first, true, 6, 21, 4, 0, true},
		{"a new member between two samples", second, true, 6, 3, 0, 3, true},
	} {
		var s replica.Status
		s.Self, s.Term = sample.leads, sample.term
		s.Counters.Proposals, s.Counters.ForwardedIn = sample.own, sample.forwarded
		if entries, elected := p.advance(sample.member, s); entries != sample.entries || elected != sample.elected {
			t.Errorf("%s: advance = %d, %t, want %d, %t", sample.name, entries, elected, sample.entries, sample.elected)
		}
	}
}
