package core

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestControlSpacesAreCompacted checks the feature level and the retention of SpaceCA and
// SpaceSystem, and that an idle cluster stops writing.
func TestControlSpacesAreCompacted(t *testing.T) {
	t.Parallel()
	u := startUpgrading(t)
	must(t, u.Publish(u.ctx, "a", nil))
	spaces := []mvcc.SpaceID{mvcc.SpaceCA, mvcc.SpaceSystem}
	write := func() {
		for _, space := range spaces {
			_, err := u.Put(u.ctx, u.system, &state.Put{Space: space, Key: []byte("k")})
			must(t, err)
		}
	}
	after := func(minutes int, want bool) {
		t.Helper()
		for range 6 * minutes {
			u.pass(10 * time.Second)
		}
		g := u.acquire()
		defer g.release()
		for _, id := range spaces {
			if s := g.machine.Space(id); (s.CompactRevision() == s.Revision()) != want {
				t.Fatalf("space %d at revision %d is compacted at %d", id, s.Revision(), s.CompactRevision())
			}
		}
	}
	write()
	after(30, false)
	u.other(state.MaxLevel)
	after(11, true)
	write()
	after(4, false)
	after(7, true)
	index := u.loop.index
	if after(30, true); u.loop.index != index {
		t.Error("an idle cluster writes entries")
	}
}
