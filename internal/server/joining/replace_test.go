package joining

import (
	"testing"

	"holdfast.dev/holdfast/internal/store/state"
)

// TestFormerEntry: a lost member is found at each step of its replacement, and is not taken for another one.
func TestFormerEntry(t *testing.T) {
	t.Parallel()
	own, other := []string{"https://a:1"}, []string{"https://b:1"}
	freed := state.Member{ID: 1, Name: "a", PeerURLs: []string{state.SuccessorURL(7)}}
	for step, x := range map[string]struct {
		members []state.Member
		at      int
		begun   bool
	}{
		"before":                    {[]state.Member{{ID: 1, Name: "a", PeerURLs: own}}, 0, false},
		"its addresses are free":    {[]state.Member{freed}, 0, true},
		"the learner is there":      {[]state.Member{freed, {ID: 7, PeerURLs: own}}, 1, false},
		"another host has come":     {[]state.Member{freed, {ID: 7, PeerURLs: other}}, -1, false},
		"another one is replaced":   {[]state.Member{{ID: 1, Name: "b", PeerURLs: freed.PeerURLs}}, -1, false},
		"another host has the name": {[]state.Member{{ID: 1, Name: "a", PeerURLs: other}}, -1, false},
	} {
		if at, begun := previousEntry(x.members, "a", own); at != x.at || begun != x.begun {
			t.Errorf("%s: %d, %v", step, at, begun)
		}
	}
}
