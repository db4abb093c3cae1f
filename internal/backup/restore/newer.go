package restore

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
)

// noteNewer warns about backups at the destination that are newer than all scheduled backups of the
// selected cluster. The warning is issued only if the target is the newest state or a time after
// those backups.
func (s *Source) noteNewer(ctx context.Context) error {
	by := s.plan.AbandonedBy(s.cluster)
	if by != nil {
		s.o.Note(fmt.Sprintf("the failover to this cluster was abandoned; to restore the cluster that stayed in use, pass --cluster %016x", by.ID))
	}
	if contested := s.cluster.Contested(s.history); len(contested) > 1 {
		others := slices.DeleteFunc(contested, func(h *backupplan.History) bool { return h == s.history })
		s.o.Note("neither the writes nor the revocations and keys of these competing histories are included: " + backuptypes.Describe(others))
	}
	t, until := s.o.target(), s.history.Until()
	if !t.Latest() && !t.Time.After(until) {
		return nil
	}
	beside := s.plan.Beside(s.cluster)
	for _, other := range beside {
		s.o.Note(fmt.Sprintf("a related cluster ran at the same time and has separate writes, which are NOT included: %s. To restore them, pass --cluster %016x", other.Newest(), other.ID))
	}
	for _, other := range s.plan.StaleSuccessors(s.cluster) {
		s.o.Note(fmt.Sprintf("cluster %016x was created from this cluster and has separate writes. Its backups end at %s, and this cluster has backed up writes since then",
			other.ID, backupplan.Moment(other.Newest().Until())))
	}
	if next := s.plan.Successor(s.cluster); next != nil && by == nil && !slices.Contains(beside, next) {
		s.o.Note(fmt.Sprintf("cluster %016x has continued this cluster after a failover or a restore. Its writes, up to %s, are NOT included; to restore them, pass --cluster %016[1]x",
			next.ID, backupplan.Moment(next.Newest().Until())) + s.otherCode(next.NewestHeader()))
	}
	manual, unusable, err := s.plan.Manual(ctx, s.store)
	if err != nil {
		return err
	}
	for _, f := range unusable {
		if f.LooksLikeBackup() && cmp.Or(f.Header.Time, f.Modified).After(until) {
			s.o.Note(fmt.Sprintf("the newer manual backup %q is unusable: %s", f.Name, backupplan.Reason(f.Problem)))
		}
	}
	successors := s.plan.ManualSuccessors(s.cluster, manual)
	for _, f := range slices.Backward(manual) {
		ahead := f.Header.Cluster == s.cluster.ID && f.Header.Index != s.history.Last().Index
		if f.Header.Time.After(until) && (ahead || slices.Contains(successors, f.Header.Cluster)) {
			s.o.Note(fmt.Sprintf("the scheduled backups end at %s. The manual backup %q, taken at %s, is newer, and its writes are NOT included; to restore them, specify that file",
				backupplan.Moment(until), f.Name, backupplan.Moment(f.Header.Time)) + s.otherCode(f.Header))
			break
		}
	}
	return nil
}

// otherCode returns a sentence about the recovery code of a later backup, or "" if the selected
// cluster has the same code. A verification does not open that backup, but a restore does.
func (s *Source) otherCode(later backupfile.Info) string {
	if later.Code == "" || later.Code == s.cluster.NewestHeader().Code {
		return ""
	}
	return ". Either restore needs the later recovery code with the ID " + later.Code
}
