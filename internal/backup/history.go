package backup

import (
	"context"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/state"
)

var (
	// ErrDiverged means that a backup or standby contains entries that the cluster does not have,
	// because the cluster was started from an older copy of its data.
	ErrDiverged = fault.New(fault.Conflict, "the cluster's history differs from that of the copy")
	// ErrHistoryUnknown means that the cluster cannot determine whether a backup or standby belongs
	// to its history.
	ErrHistoryUnknown = fault.New(fault.Conflict, "the cluster cannot tell whether the copy belongs to its history")
)

// checkHistory returns nil if p is a position in this cluster's history. The caller must have
// confirmed that this member is up to date.
//
// A position has no digest if it was recorded below state.HistoryLevel or by an older release. Such
// a position is rejected only if its index or term is clearly wrong.
func (s *Service) checkHistory(ctx context.Context, p state.Position) error {
	head, err := s.o.Core.Copies.Head(ctx)
	switch {
	case err != nil:
		return err
	case p.Index > head.Index:
		return ErrDiverged.WithHint("the copy ends at log entry %d, but the cluster's log ends at entry %d", p.Index, head.Index)
	case p.Digest == 0:
		entries, _, err := s.o.Replica.AppliedAfter(p.Index-1, 1)
		if err == nil && len(entries) > 0 && entries[0].Term != p.Term {
			err = divergedAt(p)
		}
		return err
	}
	// If the log still reaches back to p, comparing digests gives an exact answer.
	at := p
	for at.Index < head.Index {
		entries, _, err := s.o.Replica.AppliedAfter(at.Index, logBytes)
		if err != nil {
			return err
		}
		if len(entries) == 0 {
			return s.checkTerm(ctx, p, head.Position)
		}
		for _, e := range entries[:min(uint64(len(entries)), head.Index-at.Index)] {
			at = at.Next(state.Entry(e))
		}
	}
	if at.Digest != head.Digest {
		return divergedAt(p)
	}
	return nil
}

// checkTerm is the fallback of checkHistory for a log that has been truncated.
func (s *Service) checkTerm(ctx context.Context, p, head state.Position) (err error) {
	end := head
	if p.Term != head.Term {
		if end, err = s.o.Core.Copies.EndOfTerm(ctx, p.Term); err != nil {
			return err
		}
	}
	switch {
	case p.Precedes(end):
		return nil
	case p.Index < end.Index && p.Origin == 0:
		return ErrHistoryUnknown.WithHint("the copy ends at a leader election (log entry %d), and the cluster has compacted that part of the log", p.Index)
	}
	return divergedAt(p)
}

func divergedAt(p state.Position) error {
	return ErrDiverged.WithHint("the logs differ at or before entry %d", p.Index)
}
