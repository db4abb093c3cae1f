package core

import (
	"context"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/replica"
)

func TestMassExpiryPausesOnlyForAFollowerThatIsBehind(t *testing.T) {
	t.Parallel()
	const index = 100
	applied := func(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }
	for _, test := range []struct {
		name   string
		peer   replica.PeerStatus
		answer []byte
		leases int
		pauses bool
	}{
		{"behind", replica.PeerStatus{Active: true}, applied(index - 1), minExpiryGroup, true},
		{"current", replica.PeerStatus{Active: true}, applied(index), minExpiryGroup, false},
		{"malformed answer", replica.PeerStatus{Active: true}, []byte{0}, minExpiryGroup, false},
		{"silent", replica.PeerStatus{}, applied(0), minExpiryGroup, false},
		{"receives a snapshot", replica.PeerStatus{Active: true, Snapshot: true}, applied(0), minExpiryGroup, false},
		{"small backlog", replica.PeerStatus{Active: true}, applied(0), minExpiryGroup - 1, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var c expiryClock[int, struct{}]
			c.follow(true, 1, epoch)
			for id := range test.leases {
				c.start(whole(id, time.Second), epoch)
			}
			now := after(1)
			expires := func() bool {
				ids, _ := c.expired(now, leasesPerRevoke)
				c.decided(ids, 1, now, now, false)
				return len(ids) > 0
			}
			expires()
			p := pacer{base: &base{consensus: &consensus{peers: &oneAnswer{answer: test.answer}}}, paced: []pacedClock{&c}}
			p.probe([]replica.PeerStatus{test.peer}, index)
			if got := !expires(); got != test.pauses {
				t.Errorf("%s: paused = %t, want %t", test.name, got, test.pauses)
			}
			if c.limit(time.Time{}); !expires() { // however late the answer came
				t.Errorf("%s: nothing expires at the next tick, want the expiry to continue", test.name)
			}
		})
	}
}

func TestOnlyMembersLearnTheAppliedIndex(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.put("a", "1")
	serve := m.loop.handlers[methodApplied]
	if _, err := serve(context.Background(), m.anon, nil); err == nil {
		t.Error("a client got an answer, want a refusal")
	}
	answer, err := serve(context.Background(), policy.NewMember("peer", policy.Certificate{}), nil)
	if want := m.loop.Backlog().Applied; err != nil || want == 0 || binary.BigEndian.Uint64(answer) != want {
		t.Errorf("got %x (%v), want the index %d", answer, err, want)
	}
}
