package core

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestProgressIsTold: the leader reports a new directory at once, acknowledged indexes once a minute, and nothing without other writes.
func TestProgressIsTold(t *testing.T) {
	m := startAs(t, 1, []state.Member{{ID: 1, PeerURLs: []string{"http://a:1"}}, {ID: 2, PeerURLs: []string{"http://b:1"}}, {ID: 3, PeerURLs: []string{"http://c:1"}}}, nil)
	peer := func(id, directory, acked uint64) replica.PeerStatus {
		return replica.PeerStatus{ID: id, Directory: directory, Acked: acked, AckedTerm: 1}
	}
	status := func(acked uint64, peers ...replica.PeerStatus) {
		m.loop.set(func() {
			m.loop.status.Directory, m.loop.status.Acked, m.loop.status.AckedTerm, m.loop.status.Peers = 10, acked, 1, peers
		})
	}
	check := func(what string, batches int, want ...state.Progress) {
		t.Helper()
		if m.loop.batches != batches {
			t.Errorf("%s: %d entries, want %d", what, m.loop.batches, batches)
		}
		for _, p := range want {
			if got := m.current.Load().machine.Progress(p.Member); got != p {
				t.Errorf("%s: %+v, want %+v", what, got, p)
			}
		}
	}
	before := m.loop.batches
	status(5, peer(2, 20, 4), peer(3, 0, 0))
	m.pass(time.Second)
	check("the first tick", before+1, state.Progress{Member: 1, Directory: 10, Index: 5, Term: 1}, state.Progress{Member: 2, Directory: 20, Index: 4, Term: 1}, state.Progress{})
	status(9, peer(2, 20, 9), peer(3, 0, 0))
	m.pass(m.timeout)
	check("nothing is due", before+1)
	status(9, peer(2, 20, 9), peer(3, 30, 2))
	m.pass(m.timeout)
	check("a member is met", before+2, state.Progress{Member: 3, Directory: 30, Index: 2, Term: 1}, state.Progress{Member: 2, Directory: 20, Index: 4, Term: 1})
	m.pass(progressInterval)
	check("a minute later", before+3, state.Progress{Member: 2, Directory: 20, Index: 9, Term: 1}, state.Progress{Member: 1, Directory: 10, Index: 9, Term: 1})
	status(10, peer(2, 20, 10), peer(3, 31, 50))
	m.pass(progressInterval)
	check("only that entry was written", before+3)
}
