package backup

import (
	"context"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
)

// A cluster that reverts to an older copy of its data, or is forced from a lagging member, abandons
// its backup history. That history is the only evidence of the lost writes, which may include
// revocations. Members cannot decrypt it, so an admin must decide what to do.

// findAbandoned returns the newest history with entries that this cluster lacks, or nil if there is
// none. cluster may be nil.
func (s *Service) findAbandoned(ctx context.Context, cluster *backupplan.Cluster) (*backuptypes.History, error) {
	if cluster == nil {
		return nil, nil
	}
	c := &s.chain
	for i, h := range slices.Backward(cluster.Histories) {
		if h.ID >= c.history || cluster.Contested(h) != nil { // a clone's writes were never this cluster's
			continue
		}
		last := h.Last()
		err, checked := c.lastFiles[last.Name]
		if !checked {
			err = s.checkFile(ctx, last)
		}
		diverged, unknown := errors.Is(err, ErrDiverged), errors.Is(err, ErrHistoryUnknown)
		if err != nil && !diverged && !unknown {
			return nil, err
		}
		if c.lastFiles == nil {
			c.lastFiles = map[backupfile.Name]error{}
		}
		if c.lastFiles[last.Name] = err; diverged || unknown && endsAfterNext(h, cluster.Histories[i+1:]) {
			id := h.ID // a pointer into h would retain the listing
			return &id, nil
		}
	}
	return nil, nil
}

// endsAfterNext reports whether the log of h is longer than the log with which the next history
// begins. Without a digest, that is the only sign of lost writes.
func endsAfterNext(h *backupplan.History, later []*backupplan.History) bool {
	// An older release appends to history 0 whenever it is the leader, even after other histories
	// have started.
	for h.ID == 0 && len(later) > 1 && later[0].Files[0].Time.Before(h.Last().Time) {
		later = later[1:]
	}
	return len(later) > 0 && h.Last().Index > later[0].Files[0].Index
}

// withoutAcceptedLoss returns p without an abandoned history that an admin has superseded. p may be
// nil.
func withoutAcceptedLoss(p *backuptypes.Progress, supersedes backuptypes.History) *backuptypes.Progress {
	if p == nil || p.Abandoned == nil || supersedes == 0 || *p.Abandoned > supersedes {
		return p
	}
	accepted := *p
	accepted.Abandoned = nil
	return &accepted
}
