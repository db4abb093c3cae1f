package restore

import (
	"cmp"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
)

// noteNewer warns about backups at the destination that are newer than all scheduled backups of the
// selected cluster. The warning is issued only if the target is the newest state or a time after
// those backups.
func (s *Source) noteNewer() {
	c := s.cluster
	if c.AbandonedBy != nil {
		s.o.Note(fmt.Sprintf("the failover to this cluster was abandoned; to restore the cluster that stayed in use, pass --cluster %016x", c.AbandonedBy.ID))
	}
	if contested := c.Files.Contested(s.history); len(contested) > 1 {
		others := slices.DeleteFunc(contested, func(h *backupplan.History) bool { return h == s.history })
		s.o.Note("neither the writes nor the revocations and keys of these competing histories are included: " + backuptypes.Describe(others))
	}
	t, until := s.o.target(), s.history.Until()
	if !t.Latest() && !t.Time.After(until) {
		return
	}
	for _, other := range c.Beside {
		s.o.Note(fmt.Sprintf("a related cluster ran at the same time and has separate writes, which are NOT included: %s. To restore them, pass --cluster %016x", other.Files.Newest(), other.ID))
	}
	if next := c.ReplacedBy(); next != nil && c.AbandonedBy == nil {
		how := "has continued this cluster after a failover or a restore"
		if c.Successor == nil {
			how = "has superseded this cluster"
		}
		s.o.Note(fmt.Sprintf("cluster %016x %s. Its writes, up to %s, are NOT included; to restore them, pass --cluster %016[1]x",
			next.ID, how, backupplan.Moment(next.Header.Time)) + s.otherCode(next.Header))
	}
	named := false
	for _, f := range slices.Backward(s.manual) {
		of := s.lineage.Of(f.Header.Cluster)
		continues := of == c && f.Header.Index != s.history.Last().Index || slices.Contains(c.Descendants, of) && of.Files == nil
		switch {
		case !cmp.Or(f.Header.Time, f.Modified).After(until):
		case f.Problem != nil && f.LooksLikeBackup():
			s.o.Note(fmt.Sprintf("the newer manual backup %q is unusable: %s", f.Name, backupplan.Reason(f.Problem)))
		case f.Problem == nil && continues && !named:
			s.o.Note(fmt.Sprintf("the scheduled backups end at %s. The manual backup %q, taken at %s, is newer, and its writes are NOT included; to restore them, specify that file",
				backupplan.Moment(until), f.Name, backupplan.Moment(f.Header.Time)) + s.otherCode(f.Header))
			named = true
		}
	}
}

// otherCode returns a sentence about the recovery code of a later backup, or "" if the selected
// cluster has the same code. A verification does not open that backup, but a restore does.
func (s *Source) otherCode(later backupfile.Info) string {
	if later.Code == "" || later.Code == s.cluster.Header.Code {
		return ""
	}
	return ". Either restore needs the later recovery code with the ID " + later.Code
}
