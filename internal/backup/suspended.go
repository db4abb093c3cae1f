package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// A restored cluster cannot tell whether it replaces the original or is a test beside it, so it must
// not continue the schedule. It remembers the schedule instead, and its status has a problem until an
// admin sets or removes a schedule.

// SuspendedRow holds the schedule that a restore has suspended. Earlier releases ignore the row,
// because it has the prefix of the failover history.
var SuspendedRow = caspace.SuccessionRow + "/suspended-schedule"

// Suspension is the value of SuspendedRow.
type Suspension struct {
	Schedule           // the last schedule of the previous cluster
	Cluster  uint64    `json:"cluster,string"` // the cluster that was restored
	Since    time.Time `json:"since"`          // the time of the restore
	Known    time.Time `json:"known"`          // the time of the newest backup that the restore has read
}

// Record returns the request that stores s with a schedule. row is the value of caspace.ScheduleRow
// or of SuspendedRow.
func (s Suspension) Record(row []byte) (state.Request, error) {
	if err := json.Unmarshal(row, &s.Schedule); err != nil {
		return nil, fmt.Errorf("cannot decode row %s: %w", caspace.ScheduleRow, err)
	}
	value, err := json.Marshal(s)
	return caspace.Put([]byte(SuspendedRow), value), err
}

// Suspension returns the schedule that a restore has suspended, or nil if an admin has decided since.
// It reads this member's local state.
func (s *Service) Suspension(ctx context.Context) (row *Suspension, err error) {
	_, err = s.readJSON(ctx, SuspendedRow, true, &row)
	return row, err
}

// view returns nil if s is nil.
func (s *Suspension) view() *backuptypes.Suspended {
	if s == nil {
		return nil
	}
	return &backuptypes.Suspended{Schedule: *s.Schedule.view(), Since: s.Since}
}
