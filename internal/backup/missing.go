package backup

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// A destination that has lost all its files is indistinguishable from a new destination. The
// cluster therefore stores the name of its newest full backup and reports a problem if that file
// disappears.

// newestFullRecord is the row that records the newest full backup.
type newestFullRecord struct {
	Schedule int64  `json:"schedule"`          // revision of the schedule row that this row refers to
	State    string `json:"state,omitempty"`   // file name
	Bytes    int64  `json:"bytes,omitempty"`   // file size; 0 if unknown
	Missing  string `json:"missing,omitempty"` // the last file that disappeared
}

// recordFull records the name and size of the newest full backup.
func (s *Service) recordFull(ctx context.Context, name string, bytes int64) {
	row := newestFullRecord{Schedule: s.chain.schedule.revision}
	var have newestFullRecord
	ok, err := s.readJSON(ctx, caspace.NewestBackupRow, true, &have)
	if ok && have.Schedule == row.Schedule {
		row.Missing = have.Missing
	}
	row.State, row.Bytes = name, bytes
	if err == nil {
		err = s.space.Store(ctx, []byte(caspace.NewestBackupRow), row)
	}
	if err != nil && ctx.Err() == nil {
		s.o.Log.Warn("cannot record the name of the full backup; its removal would not be reported", "name", name, "error", err)
	}
}

// recordContinuedFull records the full backup that the chain continues, if none is recorded. That
// happens when a schedule returns to a destination that already has a chain. Without the record, no
// member would notice an unmounted directory until the next full backup.
func (s *Service) recordContinuedFull(ctx context.Context) {
	base := s.chain.base
	if base.Index == 0 {
		return
	}
	var have newestFullRecord
	_, err := s.readJSON(ctx, caspace.NewestBackupRow, true, &have)
	if err == nil && have.State == "" && have.Missing == "" {
		s.recordFull(ctx, base.String(), 0)
	}
}

// newestFull returns the recorded name and size of the newest full backup.
func (s *Service) newestFull(ctx context.Context) (blobstore.Object, error) {
	var row newestFullRecord
	_, err := s.readJSON(ctx, caspace.NewestBackupRow, true, &row)
	return blobstore.Object{Name: row.State, Bytes: row.Bytes}, err
}

// readPlan is like backupplan.Read, but also detects whether the newest full backup has been
// truncated.
func (s *Service) readPlan(ctx context.Context, store blobstore.Store, after string) (*backupplan.Plan, error) {
	newest, err := s.newestFull(ctx)
	if err != nil {
		return nil, err
	}
	return backupplan.Read(ctx, store, after, newest)
}

// findMissing returns the time of a full backup that has disappeared from the destination, or the
// zero time if there is none. cluster is nil if the destination has no files from this cluster.
func (s *Service) findMissing(ctx context.Context, cluster *backupplan.Cluster) (time.Time, error) {
	var have newestFullRecord
	ok, err := s.readJSON(ctx, caspace.NewestBackupRow, true, &have)
	if err != nil || !ok {
		return time.Time{}, err
	}
	exists := func(file string) bool {
		name, _ := backupfile.ParseName(file)
		return cluster.History(name.History).File(name) != nil
	}
	now := have
	// A promoted standby inherits this row. Ignore the files of the previous cluster.
	for _, file := range []*string{&now.State, &now.Missing} {
		if name, _ := backupfile.ParseName(*file); name.Cluster != s.o.Cluster {
			*file = ""
		}
	}
	if revision := s.chain.schedule.revision; have.Schedule != revision {
		// Setting the schedule acknowledges all losses so far.
		if now = (newestFullRecord{Schedule: revision}); exists(have.State) {
			now.State, now.Bytes = have.State, have.Bytes
		}
	}
	if name, _ := backupfile.ParseName(now.Missing); exists(now.Missing) {
		// A complete chain replaces the files that were written beneath the mount point meanwhile.
		if !exists(now.State) && unbroken(cluster, name, cluster.History(name.History).Last().Index) {
			now.State, now.Bytes = now.Missing, 0
		}
		now.Missing = ""
	}
	if now.State != "" && !exists(now.State) {
		now.State, now.Bytes, now.Missing = "", 0, now.State
	}
	if now != have {
		if err := s.space.Store(ctx, []byte(caspace.NewestBackupRow), now); err != nil {
			return time.Time{}, err
		}
	}
	name, _ := backupfile.ParseName(now.Missing)
	return name.Time, nil
}
