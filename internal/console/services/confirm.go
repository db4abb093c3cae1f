package services

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Neither API can end a lease or a session on a condition, so the console compares the keys that the
// user saw with the current keys just before it does.

var errKeysChanged = fault.New(fault.Conflict, "the affected keys have changed, so nothing was done").
	WithHint("check the keys that the page lists now, and try again")

// Version identifies the keys of the lease.
func (l *lease) Version() string { return versionOf(len(l.Keys), l.Keys) }

// Version identifies the keys that the page lists, and the number of all keys of the session.
func (p sessionPage) Version() string {
	var keys []string
	for _, l := range p.Held.Locks {
		keys = append(keys, l.Key)
	}
	return versionOf(int(p.Held.Total), keys)
}

func versionOf(total int, keys []string) string {
	listed := fmt.Appendf(nil, "%d %q", total, slices.Sorted(slices.Values(keys)))
	return fmt.Sprintf("%x", sha256.Sum256(listed))
}

// outdated reports whether the submitted form names another version.
func (r *reader) outdated(version string) bool {
	return r.PostForm.Has("expected") && r.PostForm.Get("expected") != version
}
