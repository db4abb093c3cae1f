package joining

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	leftBehindEvery = 5 * time.Second
	// leftBehindFor is how long a member is watched after its removal, or after it last ran.
	leftBehindFor = 30 * 24 * time.Hour
	// recentFor is how long a forced recovery counts as recent.
	recentFor = 7 * 24 * time.Hour
)

// removedMember is an element of the file layout.LeftBehind.
type removedMember struct {
	ID    uint64    `json:"id,string"`
	Label string    `json:"label"`
	URL   string    `json:"url"`
	Seen  time.Time `json:"seen"` // accurate to a day
}

// leaveBehind records the members that a forced recovery removes.
func leaveBehind(data *datadir.Dir, members map[uint64]state.Member, now time.Time) error {
	var list []removedMember
	if _, err := data.LoadJSON(layout.LeftBehind, &list); err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(r removedMember) bool { return members[r.ID].ID != 0 })
	for _, m := range members {
		for _, u := range m.PeerURLs {
			list = append(list, removedMember{m.ID, describe(m), u, now})
		}
	}
	return data.StoreJSON(layout.LeftBehind, list)
}

// LeftBehind watches the members that a forced recovery has removed. Such a member exits when it
// meets this cluster, unless it was forced too and is therefore a second writable cluster.
type LeftBehind struct {
	member.Runtime
	Disk   *member.Disk
	Dialer func() peerapi.Dialer

	running atomic.Pointer[[]string]
	forced  atomic.Pointer[time.Time]
}

// RecentlyForced reports whether this member was recently forced to continue without others. It
// forgets that at its first restart after new members have taken over all of their addresses.
func (l *LeftBehind) RecentlyForced() bool {
	at := l.forced.Load()
	return at != nil && l.Env.Now().Sub(*at) < recentFor
}

// Running describes the removed members that keep running.
func (l *LeftBehind) Running() []string {
	if p := l.running.Load(); p != nil {
		return *p
	}
	return nil
}

// Run watches the removed members until none is left or the member stops.
func (l *LeftBehind) Run() {
	var list []removedMember
	_, err := l.Disk.Data.LoadJSON(layout.LeftBehind, &list)
	if len(list) > 0 {
		l.forced.Store(new(list[len(list)-1].Seen))
	}
	var before map[removedMember]bool
	for ctx := l.Life.Ctx; err == nil && len(list) > 0 && l.Life.AwaitReady(); {
		found, _ := membership.Survey(list, func(m removedMember) (bool, error) {
			return l.Dialer().RunsWithout(ctx, m.URL, l.ClusterID(), m.ID, l.MemberID()), nil
		})
		var running []string
		for _, m := range list {
			if found[m] && before[m] { // a member that is about to exit responds only briefly
				running = append(running, m.Label+" at "+m.URL)
			}
		}
		l.running.Store(&running)
		if next := l.keep(ctx, list, found); !slices.Equal(next, list) {
			list, err = next, l.Disk.Data.StoreJSON(layout.LeftBehind, next)
		}
		if before = found; !wait.For(ctx, leftBehindEvery) {
			return
		}
	}
	if l.running.Store(nil); err != nil {
		l.Log.Warn("failed to watch the members that a forced recovery removed", "error", err)
	}
}

// keep returns the members that must still be watched.
func (l *LeftBehind) keep(ctx context.Context, list []removedMember, running map[removedMember]bool) (kept []removedMember) {
	members, _ := l.Members(ctx) // after an error, no address counts as reused
	now := l.Env.Now()
	for _, m := range list {
		reused := slices.ContainsFunc(members, func(x state.Member) bool { return x.ID != m.ID && x.Name != "" && slices.Contains(x.PeerURLs, m.URL) })
		if running[m] && now.Sub(m.Seen) > 24*time.Hour {
			m.Seen = now
		}
		if running[m] || !reused && now.Sub(m.Seen) < leftBehindFor {
			kept = append(kept, m)
		}
	}
	return kept
}
