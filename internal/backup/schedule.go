package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Schedule specifies the destination and frequency of automatic backups.
type Schedule struct {
	To         string        `json:"to"`                   // destination, as accepted by blobstore.At
	Every      time.Duration `json:"every"`                // interval between full backups
	Log        time.Duration `json:"log"`                  // interval between incremental backups; roughly the maximum data loss
	Keep       time.Duration `json:"keep"`                 // retention period for point-in-time recovery
	Recipients []string      `json:"recipients,omitempty"` // offline recipients
	By         string        `json:"by"`
	Created    time.Time     `json:"created"`
	// Resolved is To with the endpoint and region that are stored with the credentials, if there
	// are any. It is for display only.
	Resolved string                `json:"resolved,omitempty"`
	Added    backuptypes.Additions `json:"added,omitzero"`
	// Supersedes is the newest history that the cluster must supersede; see
	// backuptypes.ScheduleChange.Supersede.
	Supersedes backuptypes.History `json:"supersedes,omitempty"`

	revision int64 // revision of the schedule row, which changes on every update
}

// Default settings of a new schedule.
const (
	DefaultEvery = 24 * time.Hour
	DefaultLog   = 5 * time.Second
	DefaultKeep  = 14 * 24 * time.Hour
)

// Minimum intervals of a schedule, and the row that stores its credentials.
const (
	minEvery, minLog = time.Minute, time.Second

	credentialsPurpose = "backup credentials"
)

func (s *Schedule) validate() error {
	switch {
	case s.Every < minEvery:
		return fault.New(fault.Invalid, "the full backup interval must be at least 1m").WithHint("set --every to 1m or more; writes between full backups are copied by incremental backups")
	case s.Log < minLog:
		return fault.New(fault.Invalid, "the incremental backup interval must be at least 1s").WithHint("set --log-every to 1s or more")
	case s.Keep < s.Every:
		return fault.New(fault.Invalid, "backups would expire before the next full backup is taken").WithHint("--keep (%s) must be at least --every (%s)", certs.Duration(s.Keep), certs.Duration(s.Every))
	}
	_, err := recipients(s.Recipients)
	return err
}

// SetSchedule applies r and returns the resulting backup status.
func (s *Service) SetSchedule(ctx context.Context, who policy.Principal, r backuptypes.ScheduleRequest) (*backuptypes.Status, error) {
	var err error
	if r.To == "" {
		err = s.removeSchedule(ctx, who)
	} else {
		_, err = s.putSchedule(ctx, who, r.To, r.OverSocket, false, func(have stored) (draft, error) { return replacement(r, have) })
	}
	if err != nil {
		return nil, err
	}
	return s.Status(ctx, who)
}

// errKeepReset is returned for a request that probably shortens the retention period by accident.
var errKeepReset = fault.New(fault.Conflict, "the request would reset the retention period to its default, and older backups would be deleted")

// errTemporaryKey is returned for a key that would end the backups when it expires.
var errTemporaryKey = fault.New(fault.Invalid, "temporary S3 credentials cannot be stored with a backup schedule").
	WithHint("give every member its own credentials, and use --member-credentials")

func replacement(r backuptypes.ScheduleRequest, have stored) (draft, error) {
	// The CLI of older releases sends the default when --keep is omitted.
	if v := have.view; v != nil && v.To == r.To && r.Keep == seconds(DefaultKeep) && v.Keep > r.Keep {
		return draft{}, errKeepReset.WithHint("add --keep %s. To shorten the period to exactly %s, use a holdfast binary of the same release as the members", backuptypes.DurationText(v.Keep), backuptypes.DurationText(r.Keep))
	}
	if blobstore.Settings(r.Credentials).Temporary() {
		return draft{}, errTemporaryKey
	}
	view := backuptypes.ScheduleView{To: r.To, Every: r.Every, Log: r.Log, Keep: r.Keep, Recipients: r.Recipients}
	return draft{view: view, settings: r.Credentials, probe: true}, nil
}

// errUnknownCaller is returned to an unauthenticated caller. Without RBAC, an unauthenticated
// caller may read and write all data, as in etcd and Consul. Setting a schedule still requires
// authentication, because the members write scheduled backups with their own credentials.
var errUnknownCaller = fault.New(fault.Denied, "authentication is required to set a backup schedule, because it makes the members write files")

var errOutdatedLeader = fault.New(fault.Conflict, "the cluster has to be upgraded before backups can be scheduled")

var errScheduleContended = fault.New(fault.Conflict, "the backup schedule was changed concurrently by other commands").
	WithHint("no changes were made. Check the schedule with `holdfast backup status`, then try again")

// stored is a snapshot of the stored schedule and its S3 settings.
type stored struct {
	view       *backuptypes.ScheduleView // nil if there is no schedule
	settings   blobstore.Settings
	supersedes backuptypes.History // see Schedule
	unchanged  []state.Compare     // conditions that hold until either row changes
}

// draft is a requested schedule that has not been stored yet.
type draft struct {
	view     backuptypes.ScheduleView
	settings blobstore.Settings
	probe    bool // the request specifies a destination or credentials
	// keepImplied is true if the request sets a new destination without specifying a retention
	// period.
	keepImplied bool
	shortenFrom int64               // see backuptypes.ScheduleChange
	supersedes  backuptypes.History // see Schedule; 0 keeps the stored value
}

// putSchedule applies edit to the stored schedule and stores the result. If another request changes
// the schedule concurrently, putSchedule retries with the new schedule.
func (s *Service) putSchedule(ctx context.Context, who policy.Principal, to string, overSocket, dryRun bool, edit func(stored) (draft, error)) (*backuptypes.ScheduleResult, error) {
	subject := fmt.Sprintf("to %q", to)
	if to == "" {
		subject = "to the same destination"
	}
	if dryRun {
		subject += " (dry run)"
	}
	if err := s.allow(who, policy.BackupManage, actionSchedule, subject); err != nil {
		return nil, err
	}
	if _, hasCert := who.Certificate(); s.o.Secrets == nil && !hasCert && who.User() == "" && !overSocket {
		s.o.Core.RecordRefusal(who, actionSchedule, errUnknownCaller)
		return nil, errUnknownCaller.WithHint("%s. A manual backup with `holdfast backup create TO` does not have this requirement", s.o.AuthHint)
	}
	if of, err := s.DrillOf(ctx); err != nil {
		return nil, err
	} else if of != "" {
		return nil, errDrillSchedule
	}
	if outdated, ok := s.o.Core.Outdated(0); ok {
		return nil, errOutdatedLeader.WithHint("member %x (%s) runs an earlier release and takes no scheduled backups while it is the leader; upgrade that member to this release. Until then, take manual backups with `holdfast backup create TO`", outdated.ID, outdated.Name)
	}
	for range 5 {
		have, err := s.readSchedule(ctx)
		if err != nil {
			return nil, err
		}
		want, err := edit(have)
		if err != nil {
			return nil, err
		}
		want.settings = want.settings.Pinned(want.view.To, s.o.Getenv)
		report, err := s.checkDraft(ctx, want)
		if err != nil {
			return nil, err
		}
		if dryRun {
			return &backuptypes.ScheduleResult{Previous: have.view, Destination: report}, nil
		}
		if done, err := s.writeSchedule(ctx, who, have, want); err != nil {
			return nil, err
		} else if done {
			return &backuptypes.ScheduleResult{
				Previous: have.view, PreviousS3: have.settings.Summary(), S3: want.settings.Summary(),
				NewKeys: !have.settings.SameKeys(want.settings), Destination: report, Superseding: want.supersedes != 0,
			}, nil
		}
	}
	return nil, errScheduleContended
}

// readSchedule reads the schedule and its settings linearizably.
func (s *Service) readSchedule(ctx context.Context) (have stored, err error) {
	schedule, err := s.space.Get(ctx, []byte(caspace.ScheduleRow), false)
	if err != nil {
		return have, err
	}
	sealed, err := s.space.Get(ctx, []byte(caspace.BackupCredentialsRow), false)
	if err != nil {
		return have, err
	}
	have.unchanged = []state.Compare{caspace.Unchanged([]byte(caspace.ScheduleRow), caspace.Revision(schedule)), caspace.Unchanged([]byte(caspace.BackupCredentialsRow), caspace.Revision(sealed))}
	if schedule == nil {
		return have, nil
	}
	var row Schedule
	if err := caspace.Decode(schedule, &row); err != nil {
		return have, err
	}
	have.view, have.supersedes = row.view(), row.Supersedes
	have.settings, err = s.openSettings(sealed)
	return have, err
}

// openSettings decrypts the credentials row, which may be nil.
func (s *Service) openSettings(row *mvcc.KV) (settings blobstore.Settings, err error) {
	if row == nil || s.o.Secrets == nil {
		return nil, nil
	}
	plain, err := s.o.Secrets.Open(credentialsPurpose, caspace.BackupCredentialsRow, row.Value)
	if err == nil {
		err = json.Unmarshal(plain, &settings)
	}
	return settings, err
}

// writeSchedule writes both rows atomically, unless either row has changed since have was read. An
// unchanged schedule is also written, because the new revision makes the leader recheck the
// destination.
func (s *Service) writeSchedule(ctx context.Context, who policy.Principal, have stored, want draft) (done bool, err error) {
	schedule := scheduleOf(want.view)
	schedule.By, schedule.Created = who.String(), s.o.Now().UTC().Truncate(time.Second)
	if resolved := want.settings.Resolve(schedule.To); resolved != schedule.To {
		schedule.Resolved = resolved
	}
	if have.view != nil && have.view.To == schedule.To { // each destination numbers its own histories
		schedule.Supersedes = max(have.supersedes, want.supersedes)
	}
	schedule.attribute(have.view, s.additionBy(who))
	row, err := json.Marshal(schedule)
	if err != nil {
		return false, err
	}
	settings := caspace.Delete([]byte(caspace.BackupCredentialsRow))
	if len(want.settings) > 0 {
		plain, err := json.Marshal(want.settings)
		if err != nil {
			return false, err
		}
		sealed, err := s.o.Secrets.Seal(credentialsPurpose, caspace.BackupCredentialsRow, plain)
		if err != nil {
			return false, err
		}
		settings = state.Op{Put: caspace.Put([]byte(caspace.BackupCredentialsRow), sealed)}
	}
	ops := []state.Op{{Put: caspace.Put([]byte(caspace.ScheduleRow), row)}, settings, caspace.Delete([]byte(caspace.SuspendedScheduleRow))}
	return s.space.Txn(ctx, have.unchanged, ops...)
}

// removeSchedule removes the schedule. Existing backups are kept.
func (s *Service) removeSchedule(ctx context.Context, who policy.Principal) error {
	if err := s.allow(who, policy.BackupManage, actionSchedule, "none"); err != nil {
		return err
	}
	ops := []state.Op{settle()}
	for _, row := range ScheduleRows() {
		ops = append(ops, caspace.Delete(row))
	}
	_, err := s.space.Txn(ctx, nil, ops...)
	return err
}

// ScheduleRows returns the keys in SpaceCA that hold the schedule, its credentials, the name of its
// newest full backup and a suspended schedule. A restore deletes these rows; see Suspension.
func ScheduleRows() [][]byte {
	return [][]byte{[]byte(caspace.ScheduleRow), []byte(caspace.BackupCredentialsRow), []byte(caspace.NewestBackupRow), []byte(caspace.SuspendedScheduleRow)}
}

// ScheduledTo returns the destination of the schedule stored in row.
func ScheduledTo(row []byte) (string, error) {
	var s Schedule
	err := json.Unmarshal(row, &s)
	return s.To, err
}

// ScheduleCommand returns the command that recreates the schedule stored in row, including all
// settings.
func ScheduleCommand(row []byte) (string, error) {
	var s Schedule
	if err := json.Unmarshal(row, &s); err != nil {
		return "", err
	}
	return s.view().Command(), nil
}

// scheduled returns the current schedule, or nil if there is none.
func (s *Service) scheduled(ctx context.Context) (*Schedule, error) {
	kv, err := s.space.Get(ctx, []byte(caspace.ScheduleRow), true)
	if err != nil || kv == nil {
		return nil, err
	}
	out := Schedule{revision: kv.ModRevision}
	if err := json.Unmarshal(kv.Value, &out); err != nil {
		return nil, fmt.Errorf("cannot decode row %s: %w", caspace.ScheduleRow, err)
	}
	return &out, nil
}
