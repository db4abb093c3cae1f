package backup

import (
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// A destination that has lost all its files looks like a new one. So the cluster keeps the name of
// its newest full backup, and reports it if that file disappears.

// newestState is the row that names the newest full backup.
type newestState struct {
	Schedule int64  `json:"schedule"`          // revision of the row of the schedule that it was written for
	State    string `json:"state,omitempty"`   // the file
	Bytes    int64  `json:"bytes,omitempty"`   // its size; 0: unknown
	Missing  string `json:"missing,omitempty"` // the last file that disappeared
}

// noteFull remembers the full backup that was just written.
func (s *Service) noteFull(ctx context.Context, name string, bytes int64) {
	row := newestState{Schedule: s.chain.schedule.revision}
	var have newestState
	ok, err := s.readJSON(ctx, newestRow, true, &have)
	if ok && have.Schedule == row.Schedule {
		row.Missing = have.Missing
	}
	row.State, row.Bytes = name, bytes
	if err == nil {
		err = s.writeJSON(ctx, newestRow, row)
	}
	if err != nil && ctx.Err() == nil {
		s.o.Log.Warn("cannot record the name of the full backup; its removal would not be reported", "name", name, "error", err)
	}
}

// newestFull returns the newest full backup as it was written.
func (s *Service) newestFull(ctx context.Context) (blobstore.Object, error) {
	var row newestState
	_, err := s.readJSON(ctx, newestRow, true, &row)
	return blobstore.Object{Name: row.State, Bytes: row.Bytes}, err
}

// readPlan is backupplan.Read, and also notices if the newest full backup has been truncated.
func (s *Service) readPlan(ctx context.Context, store blobstore.Store, after string) (*backupplan.Plan, error) {
	newest, err := s.newestFull(ctx)
	if err != nil {
		return nil, err
	}
	return backupplan.Read(ctx, store, after, newest)
}

// findMissing returns the time of a full backup that the destination no longer has, or the zero
// time. cluster is nil if the destination has no file of this cluster.
func (s *Service) findMissing(ctx context.Context, cluster *backupplan.Cluster) (time.Time, error) {
	var have newestState
	ok, err := s.readJSON(ctx, newestRow, true, &have)
	if err != nil || !ok {
		return time.Time{}, err
	}
	there := func(file string) bool {
		name, _ := backupfile.ParseName(file)
		h := cluster.History(name.History)
		return h != nil && slices.ContainsFunc(h.Files, func(f *backupplan.File) bool { return f.Name == name })
	}
	now := have
	// A standby that took over has inherited the row. The former cluster's files are not its own.
	for _, file := range []*string{&now.State, &now.Missing} {
		if name, _ := backupfile.ParseName(*file); name.Cluster != s.o.Cluster {
			*file = ""
		}
	}
	if revision := s.chain.schedule.revision; have.Schedule != revision {
		// Setting the schedule acknowledges all losses so far.
		if now = (newestState{Schedule: revision}); there(have.State) {
			now.State, now.Bytes = have.State, have.Bytes
		}
	}
	if there(now.Missing) {
		now.Missing = ""
	}
	if now.State != "" && !there(now.State) {
		now.State, now.Bytes, now.Missing = "", 0, now.State
	}
	if now != have {
		if err := s.writeJSON(ctx, newestRow, now); err != nil {
			return time.Time{}, err
		}
	}
	name, _ := backupfile.ParseName(now.Missing)
	return name.Time, nil
}
