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

// settledRow keeps Options.Imported from taking effect. It is written together with that suspension,
// and whenever an admin removes the schedule. Earlier releases ignore it.
var settledRow = caspace.SuccessionRow + "/schedule-settled"

// Suspension is the value of caspace.SuspendedScheduleRow.
type Suspension struct {
	Schedule           // the last schedule of the previous cluster
	Cluster  uint64    `json:"cluster,string"` // the cluster that was restored; 0 for an etcd snapshot
	Since    time.Time `json:"since"`          // the time of the restore
	Known    time.Time `json:"known,omitzero"` // the time of the newest backup that the restore has read
}

// Record returns the request that stores s with a schedule. row is the value of caspace.ScheduleRow
// or of caspace.SuspendedScheduleRow.
func (s Suspension) Record(row []byte) (state.Request, error) {
	if err := json.Unmarshal(row, &s.Schedule); err != nil {
		return nil, fmt.Errorf("cannot decode row %s: %w", caspace.ScheduleRow, err)
	}
	return s.Put()
}

// Put returns the request that stores s.
func (s Suspension) Put() (*state.Put, error) {
	value, err := json.Marshal(s)
	return caspace.Put([]byte(caspace.SuspendedScheduleRow), value), err
}

// Suspension returns the schedule that a restore has suspended, or nil if an admin has decided since.
// It reads this member's local state.
func (s *Service) Suspension(ctx context.Context) (row *Suspension, err error) {
	// The rows are read in this order, so that a concurrent SuspendImported cannot hide the schedule.
	if row, err = s.unsettled(ctx); row != nil || err != nil {
		return row, err
	}
	_, err = s.readJSON(ctx, caspace.SuspendedScheduleRow, true, &row)
	return row, err
}

// ImportedSuspension returns the suspension of the schedule that an etcd snapshot has recorded. It
// returns nil if row is empty or no schedule, which must not prevent a recovery.
func ImportedSuspension(row []byte, now time.Time) *Suspension {
	s := &Suspension{Since: now.UTC()}
	if json.Unmarshal(row, &s.Schedule) != nil || s.To == "" {
		return nil
	}
	return s
}

// SuspendImported stores Options.Imported, unless another member has done so or an admin has decided.
// Members that import a snapshot must create identical states, so the row has to go through the log.
func (s *Service) SuspendImported(ctx context.Context) error {
	imported, err := s.unsettled(ctx)
	if err != nil || imported == nil {
		return err
	}
	put, err := imported.Put()
	if err != nil {
		return err
	}

	undecided := []state.Compare{caspace.Absent([]byte(settledRow)), caspace.Absent([]byte(caspace.ScheduleRow))}
	_, err = s.space.Txn(ctx, undecided, state.Op{Put: put}, settle())
	return err
}

// unsettled returns Options.Imported if this member's state does not reflect it yet.
func (s *Service) unsettled(ctx context.Context) (*Suspension, error) {
	if s.o.Imported == nil {
		return nil, nil
	}
	for _, key := range []string{caspace.ScheduleRow, settledRow} {
		if row, err := s.space.Get(ctx, []byte(key), true); row != nil || err != nil {
			return nil, err
		}
	}
	return s.o.Imported, nil
}

// settle returns the operation that writes settledRow.
func settle() state.Op {
	return state.Op{Put: caspace.Put([]byte(settledRow), []byte("true"))}
}

// view returns nil if s is nil.
func (s *Suspension) view() *backuptypes.Suspended {
	if s == nil {
		return nil
	}
	return &backuptypes.Suspended{Schedule: *s.Schedule.view(), Since: s.Since}
}
