package consulagent

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestUnusedMember: a server that lost its data during its first snapshot needs a new member.
func TestUnusedMember(t *testing.T) {
	t.Parallel()
	peers := []replica.PeerStatus{{ID: 1}, {ID: 2, HeardAt: time.Unix(1, 0)}}
	for _, c := range []struct {
		member state.Member
		want   bool
	}{
		{state.Member{ID: 1, Learner: true}, true},
		{state.Member{ID: 2, Learner: true}, false},
		{state.Member{ID: 1, Name: "s1"}, false},
	} {
		if got := unused(c.member, peers); got != c.want {
			t.Errorf("unused(%+v) = %t, want %t", c.member, got, c.want)
		}
	}
}
