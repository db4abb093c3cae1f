package rebuild

import (
	"time"

	"holdfast.dev/holdfast/internal/store/state"
)

// unusedRevision returns the revision at which a cluster starts if it is created now from a copy with
// the given revision.
func unusedRevision(revision int64, now time.Time) int64 {
	return state.UnusedRevision(revision, now.UnixMicro())
}
