package bootstrap

import (
	"testing"

	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestMembersAgreeOnRowLayout(t *testing.T) {
	t.Parallel()
	for _, restored := range []bool{false, true} {
		earlier := func(id uint64) *peerapi.PeerStatus {
			return offer(id, 3, func(o *peerapi.Offer) { o.Restored = restored })
		}
		current := func(id uint64) *peerapi.PeerStatus {
			s := earlier(id)
			s.Offer.Level = state.LargeValueLevel
			return s
		}
		decide := func(name string, id uint64, peers answers, want uint32) *peerapi.Origin {
			t.Helper()
			own := current(id).Offer
			out, err := (&round{own: *own, answers: peers}).agree()
			if err != nil || out.origin == nil {
				t.Fatalf("%s, restored %t: no origin: %v", name, restored, err)
			}
			if m := Imported(out.origin, own); m.Level != want || len(m.Voters) != 3 {
				t.Errorf("%s, restored %t: level %d with voters %v, want level %d with 3 voters", name, restored, m.Level, m.Voters, want)
			}
			return out.origin
		}
		large := decide("one release", 1, answers{urlB: current(2), urlC: current(3)}, 9)
		plain := decide("mixed releases", 1, answers{urlB: current(2), urlC: earlier(3)}, 2)
		if large.Seed.Digest != "9:D" || plain.Seed.Digest != "D" || (large.Cluster != plain.Cluster) != restored {
			t.Errorf("restored %t: an earlier release cannot tell %+v from %+v", restored, large, plain)
		}
		if restored && decide("a majority", 2, answers{urlC: current(3)}, 9).Cluster != large.Cluster {
			t.Error("a majority chose another cluster than all members did")
		}
		for level, origin := range map[uint32]*peerapi.Origin{9: large, 2: plain} {
			importing := &peerapi.Waiting{Offer: *current(1).Offer}
			importing.Chosen.Store(origin)
			running := &peerapi.PeerStatus{Cluster: origin.Cluster, Members: three(), Origin: origin}
			for name, peers := range map[string]answers{
				"late":                         {urlA: running},
				"c restarts as this release":   {urlA: importing.Status(), urlC: current(3)},
				"c restarts as an earlier one": {urlA: importing.Status(), urlC: earlier(3)},
			} {
				if got := decide(name, 2, peers, level).Cluster; got != origin.Cluster {
					t.Errorf("%s, restored %t: cluster %x, want %x", name, restored, got, origin.Cluster)
				}
			}
		}
	}
}
