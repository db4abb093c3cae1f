package backup

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// A cluster that reverts to an older copy of its data, or is forced from a lagging member, abandons
// its backup history. That history is the only evidence of the lost writes, which may include
// revocations. Members cannot decrypt it, so an admin must decide what to do. The cluster stores the
// finding, which therefore outlasts the files, the schedule, a failover and a restore.

// losses is the row that lists the histories with lost writes, oldest first.
type losses struct {
	Pending  []backuptypes.HistorySummary `json:"pending,omitempty"`
	Accepted []backuptypes.HistorySummary `json:"accepted,omitempty"`
}

// unlisted returns the histories of found that are neither pending nor accepted.
func (l *losses) unlisted(found []backuptypes.HistorySummary) []backuptypes.HistorySummary {
	return slices.DeleteFunc(slices.Clone(found), listedIn(slices.Concat(l.Pending, l.Accepted)))
}

var errLossesChanged = fault.New(fault.Conflict, "the list of lost writes was changed concurrently").
	WithHint("run `holdfast status`, and repeat the command if it still reports lost writes")

// changeLosses stores the row if change reports that it has modified the row.
func (s *Service) changeLosses(ctx context.Context, local bool, change func(*losses) bool) error {
	var l losses
	revision, err := s.space.Load(ctx, []byte(caspace.LostWritesRow), local, &l)
	if err != nil || !change(&l) {
		return err
	}
	row, err := json.Marshal(l)
	if err != nil {
		return err
	}
	done, err := s.putIf(ctx, []state.Compare{caspace.Unchanged([]byte(caspace.LostWritesRow), revision)}, map[string][]byte{caspace.LostWritesRow: row})
	if err == nil && !done {
		return errLossesChanged
	}
	return err
}

// acceptLosses accepts the pending losses and the reported losses that are not stored yet. It returns
// both.
func (s *Service) acceptLosses(ctx context.Context, reported []backuptypes.HistorySummary) (accepted []backuptypes.HistorySummary, err error) {
	err = s.changeLosses(ctx, false, func(l *losses) bool {
		accepted = append(l.Pending, l.unlisted(reported)...)
		l.Pending, l.Accepted = nil, append(l.Accepted, accepted...)
		return len(accepted) > 0
	})
	return accepted, err
}

// reportLosses finds and records the histories with entries that this cluster lacks. cluster may be
// nil.
func (s *Service) reportLosses(ctx context.Context, cluster *backupplan.Cluster) error {
	var found []backuptypes.HistorySummary
	var newest *backuptypes.History
	for i := 0; cluster != nil && i < len(cluster.Histories); i++ {
		if lost, err := s.hasLost(ctx, cluster, i); err != nil {
			return err
		} else if lost {
			summary := cluster.Histories[i].Summary()
			found, newest = append(found, summary), &summary.History
		}
	}
	s.updateProgress(func(p *backuptypes.Progress) { p.Abandoned, p.Unrecorded = newest, found })
	if err := s.recordLosses(ctx); err != nil && ctx.Err() == nil { // the backups must continue
		s.o.Log.Error("cannot record that the backups contain writes that this cluster lacks; retrying", "backups", backuptypes.Describe(found), "error", err)
	}
	return nil
}

// recordLosses moves the losses that the leader has found from its progress to the row.
func (s *Service) recordLosses(ctx context.Context) error {
	found := s.Progress().Unrecorded
	if len(found) == 0 {
		return nil
	}
	err := s.changeLosses(ctx, true, func(l *losses) bool {
		added := l.unlisted(found)
		l.Pending = append(l.Pending, added...)
		l.Accepted = slices.DeleteFunc(l.Accepted, func(h backuptypes.HistorySummary) bool { return !listedIn(found)(h) })
		return len(added) > 0
	})
	if err == nil {
		s.updateProgress(func(p *backuptypes.Progress) { p.Unrecorded = nil })
	}
	return err
}

// listedIn returns a function that reports whether list contains a history.
func listedIn(list []backuptypes.HistorySummary) func(backuptypes.HistorySummary) bool {
	return func(h backuptypes.HistorySummary) bool {
		return slices.ContainsFunc(list, func(l backuptypes.HistorySummary) bool { return l.Cluster == h.Cluster && l.History == h.History })
	}
}

// hasLost reports whether this cluster has lost entries of the history at index i.
func (s *Service) hasLost(ctx context.Context, cluster *backupplan.Cluster, i int) (bool, error) {
	h := cluster.Histories[i]
	if h.ID >= s.chain.history || cluster.Disowned(h) {
		return false, nil
	}
	own, err := s.fileOptions(ctx, Request{Recipients: s.chain.schedule.Recipients})
	if err != nil {
		return false, err
	}
	if own.Info.Signer, _ = own.Signer.Public().(ed25519.PublicKey); h.Foreign(&own.Info) {
		return false, nil
	}
	if cluster.Contested(h) != nil { // a history that does not begin in this cluster's log is a clone's
		if first, err := s.compare(ctx, h.Files[0]); first != inLog {
			return false, err
		}
	}
	// If the last file is unusable, one of the preceding files can still show the loss.
	for _, f := range slices.Backward(h.Files[max(len(h.Files)-maxDoubtful, 0):]) {
		result, err := s.compare(ctx, f)
		if err != nil || result == notInLog || result == inLog && f == h.Last() {
			return result == notInLog, err
		}
	}
	// The order of the histories is final only once the chain has a full backup.
	return s.chain.base.Index != 0 && cluster.Contested(h) == nil && endsAfterNext(h, cluster.Histories[i+1:]), nil
}

// comparison tells whether the last entry of a file is in this cluster's log. It is zero if that is
// unknown.
type comparison uint8

const (
	inLog comparison = iota + 1
	notInLog
)

// compare is like checkFile, but remembers the known results, because each may read the whole log.
func (s *Service) compare(ctx context.Context, f *backupplan.File) (comparison, error) {
	results := s.chain.compared
	if results[f.Name] == 0 {
		switch err := s.checkFile(ctx, f); {
		case err == nil:
			results[f.Name] = inLog
		case errors.Is(err, ErrDiverged):
			results[f.Name] = notInLog
		case !errors.Is(err, ErrHistoryUnknown):
			return 0, err
		}
	}
	return results[f.Name], nil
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
