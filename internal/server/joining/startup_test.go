package joining

import (
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
)

// TestReached: a new member that others connect to waits on, even if the cluster has no leader who could send it the state.
func TestReached(t *testing.T) {
	t.Parallel()
	outward := replica.PeerStatus{ActiveSince: time.Unix(1, 0), HeardAt: time.Unix(1, 0)} // by a connection that this member has made
	for name, test := range map[string]struct {
		status replica.Status
		want   bool
	}{
		"it only reaches others":          {replica.Status{Peers: []replica.PeerStatus{outward}}, false},
		"a member without a leader is up": {replica.Status{Peers: []replica.PeerStatus{outward, {Reaches: true}}}, true},
		"a leader was there":              {replica.Status{LeaderContact: time.Unix(1, 0)}, true},
		"it has the state":                {replica.Status{Applied: 5}, true},
	} {
		if got := reached(test.status); got != test.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// TestNextPatience: only attempts that ran out of time get more.
func TestNextPatience(t *testing.T) {
	t.Parallel()
	timeout, all := 7*time.Second, []time.Duration{}
	for _, took := range []time.Duration{0, 6, 7, 14, 2, 28, 56, 60} {
		timeout = nextTimeout(timeout, took*time.Second)
		all = append(all, timeout/time.Second)
	}
	if want := []time.Duration{7, 7, 14, 28, 28, 56, 60, 60}; !slices.Equal(all, want) {
		t.Errorf("%d, want %d", all, want)
	}
}
