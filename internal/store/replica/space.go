package replica

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/layout"
)

const (
	// minSegmentBytes is the size of a log segment on a full volume.
	minSegmentBytes = 64 << 10
	// startBytes is the free space with which a start needs no special measures.
	startBytes = 4 * diskspace.Headroom
	// receiveRetry is how long snapshots are refused after a snapshot did not fit, unless space is freed.
	// The sender's state may shrink in the meantime.
	receiveRetry = 30 * time.Second
)

// segmentBytes returns the size of the next segment, which is smaller on a nearly full volume. A
// finished segment always counts with the regular size, so the retained log shrinks too.
func (l *raftLog) segmentBytes() int64 {
	return min(l.limits.segment, max(l.space.Available()/8, minSegmentBytes))
}

// makeRoom frees the space that an earlier run occupied without need. It is called after the log has
// been verified, and before anything is allocated.
func (s *Store) makeRoom(removeUnfinished func(*Store) error) error {
	if s.log.space.Available() >= startBytes {
		return nil
	}
	names, err := s.fs.List(s.dir)
	for _, name := range names {
		// A previous state is removed later, once the marker is known to be durable.
		if n, _ := strconv.ParseUint(strings.TrimPrefix(name, layout.State), 10, 64); isStateName(name) && n > s.marker.state {
			err = errors.Join(err, s.fs.RemoveAll(s.path(name)))
		}
	}
	for _, segment := range s.log.segments {
		err = errors.Join(err, s.log.space.ReleaseZeros(segment.path))
	}
	if removeUnfinished != nil {
		err = errors.Join(err, removeUnfinished(s))
	}
	return err
}

// oversized records a received state that did not fit on the volume.
type oversized struct {
	at        time.Time
	available int64
	err       error
}

// lacksSpace returns diskspace.ErrFull if the last received state did not fit and another attempt
// would only fill the volume again.
func (r *Replica) lacksSpace() error {
	o := r.oversized.Load()
	if o == nil || r.o.Clock.Now().Sub(o.at) > receiveRetry || r.log.space.Available() > o.available+diskspace.Headroom {
		return nil
	}
	return o.err
}
