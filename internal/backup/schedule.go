package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Schedule says where backups go by themselves, and how often.
type Schedule struct {
	To         string        `json:"to"`                   // as objects.At takes it
	Every      time.Duration `json:"every"`                // between whole states
	Log        time.Duration `json:"log"`                  // between files of the log, and so about what can be lost
	Keep       time.Duration `json:"keep"`                 // every moment since then can be restored
	Recipients []string      `json:"recipients,omitempty"` // offline ones
	By         string        `json:"by"`
	Created    time.Time     `json:"created"`
	// Resolved is To with the endpoint and region that are stored with the credentials, if there are
	// any. It is for display only.
	Resolved string `json:"resolved,omitempty"`

	revision int64 // of the row that holds it: each change has another one
}

// The settings of a new schedule.
const (
	DefaultEvery = 24 * time.Hour
	DefaultLog   = 5 * time.Second
	DefaultKeep  = 14 * 24 * time.Hour
)

// The bounds of a schedule.
const (
	leastEvery, leastLog = time.Minute, time.Second

	credentialsRow     = "secret/backup/credentials"
	credentialsPurpose = "backup credentials"
)

func (s *Schedule) validate() error {
	switch {
	case s.Every < leastEvery:
		return fault.New(fault.Invalid, "whole states more than once a minute").WithHint("--every takes 1m at least; the log is copied in between")
	case s.Log < leastLog:
		return fault.New(fault.Invalid, "the log more than once a second").WithHint("--log-every takes 1s at least")
	case s.Keep < s.Every:
		return fault.New(fault.Invalid, "backups would be removed before the next one is made").WithHint("--keep (%s) must be at least --every (%s)", certs.Duration(s.Keep), certs.Duration(s.Every))
	}
	_, err := recipients(s.Recipients)
	return err
}

// ScheduleRequest replaces the whole schedule, as the commands of earlier releases do. Times are in
// seconds. Without To it ends the schedule.
type ScheduleRequest struct {
	To         string   `json:"to"`
	Every      int64    `json:"every,omitempty"`
	Log        int64    `json:"log,omitempty"`
	Keep       int64    `json:"keep,omitempty"`
	Recipients []string `json:"recipients,omitempty"`
	// Credentials are variables of the environment. They are kept with the schedule where members keep secrets; elsewhere each member needs
	// them in its own environment.
	Credentials map[string]string `json:"credentials,omitempty"`
	// OverSocket says that the request came over a unix socket: the permissions of that file decide who can send one.
	OverSocket bool `json:"-"`
}

// SetSchedule does what r asks for, and returns how backups stand then.
func (s *Service) SetSchedule(ctx context.Context, who policy.Principal, r ScheduleRequest) (*Status, error) {
	var err error
	if r.To == "" {
		err = s.endSchedule(ctx, who)
	} else {
		_, err = s.putSchedule(ctx, who, r.To, r.OverSocket, r.replace)
	}
	if err != nil {
		return nil, err
	}
	return s.Status(ctx, who)
}

// errKeepReset answers a request that probably shortens the retention by accident.
var errKeepReset = fault.New(fault.Conflict, "the request would reset the retention period to its default, and older backups would be deleted")

func (r ScheduleRequest) replace(have stored) (draft, error) {
	// The commands of earlier releases send the default when --keep is not given.
	if v := have.view; v != nil && v.To == r.To && r.Keep == seconds(DefaultKeep) && v.Keep > r.Keep {
		return draft{}, errKeepReset.WithHint("add --keep %s. To shorten it to exactly %s, use the holdfast command of the members' release", durationText(v.Keep), durationText(r.Keep))
	}
	view := ScheduleView{To: r.To, Every: r.Every, Log: r.Log, Keep: r.Keep, Recipients: r.Recipients}
	return draft{view: view, settings: r.Credentials, probe: true}, nil
}

// errUnknownCaller answers somebody whom nothing identifies. He may read and write everything where there are no rights, as with etcd and
// Consul, but a schedule makes members write files, with their own credentials.
var errUnknownCaller = fault.New(fault.Denied, "a schedule makes the members write files, and nothing says who asks for it")

var errOutdatedLeader = fault.New(fault.Conflict, "the cluster has to be upgraded before it can back itself up")

var errScheduleContended = fault.New(fault.Conflict, "the backup schedule was changed by other commands at the same time").
	WithHint("this command changed nothing. See `holdfast backup status`, and repeat it")

// stored is the schedule and its S3 settings as they were read.
type stored struct {
	view      *ScheduleView // nil: there is no schedule
	settings  blobstore.Settings
	unchanged []state.Compare // true while both rows are as they were read
}

// draft is the schedule that a request asks for.
type draft struct {
	view     ScheduleView
	settings blobstore.Settings
	probe    bool // the request names a destination or credentials
	// keepImplied says that the request did not choose the retention period for this destination.
	keepImplied bool
}

// putSchedule stores the schedule that edit makes of the stored schedule. If another request
// changes the schedule in between, it starts again from the new schedule.
func (s *Service) putSchedule(ctx context.Context, who policy.Principal, to string, overSocket bool, edit func(stored) (draft, error)) (*ScheduleResult, error) {
	subject := fmt.Sprintf("to %q", to)
	if to == "" {
		subject = "to the same destination"
	}
	if err := s.allow(who, actionSchedule, subject); err != nil {
		return nil, err
	}
	if _, shown := who.Certificate(); s.o.Secrets == nil && !shown && who.User() == "" && !overSocket {
		s.o.Core.RecordRefusal(who, actionSchedule, errUnknownCaller)
		return nil, errUnknownCaller.WithHint("%s. `holdfast backup TO` needs none of that", s.o.KnownBy)
	}
	if former, ok := s.o.Core.Outdated(0); ok {
		return nil, errOutdatedLeader.WithHint("member %x (%s) runs an earlier release, which makes no backups when it leads: start this version there. `holdfast backup TO` works already", former.ID, former.Name)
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
		if done, err := s.writeSchedule(ctx, who, have, want); err != nil {
			return nil, err
		} else if done {
			return &ScheduleResult{
				Previous: have.view, PreviousS3: have.settings.Summary(), S3: want.settings.Summary(),
				NewKeys: !have.settings.SameKeys(want.settings), Destination: report,
			}, nil
		}
	}
	return nil, errScheduleContended
}

// readSchedule reads the schedule and its settings linearizably.
func (s *Service) readSchedule(ctx context.Context) (have stored, err error) {
	schedule, err := s.row(ctx, scheduleRow, false)
	if err != nil {
		return have, err
	}
	sealed, err := s.row(ctx, credentialsRow, false)
	if err != nil {
		return have, err
	}
	have.unchanged = []state.Compare{unchanged(scheduleRow, schedule), unchanged(credentialsRow, sealed)}
	if schedule == nil {
		return have, nil
	}
	var row Schedule
	if err := decodeRow(schedule, &row); err != nil {
		return have, err
	}
	have.view = row.view()
	have.settings, err = s.openSettings(sealed)
	return have, err
}

// openSettings decrypts the row of the credentials, which may be nil.
func (s *Service) openSettings(row *mvcc.KV) (settings blobstore.Settings, err error) {
	if row == nil || s.o.Secrets == nil {
		return nil, nil
	}
	plain, err := s.o.Secrets.Open(credentialsPurpose, credentialsRow, row.Value)
	if err == nil {
		err = json.Unmarshal(plain, &settings)
	}
	return settings, err
}

// writeSchedule writes both rows at once, unless one has changed since have was read. It also
// writes a schedule that is unchanged: the new revision makes the leader check the destination.
func (s *Service) writeSchedule(ctx context.Context, who policy.Principal, have stored, want draft) (done bool, err error) {
	schedule := want.view.schedule()
	schedule.By, schedule.Created = who.String(), s.o.Now().UTC().Truncate(time.Second)
	if resolved := want.settings.Resolve(schedule.To); resolved != schedule.To {
		schedule.Resolved = resolved
	}
	row, err := json.Marshal(schedule)
	if err != nil {
		return false, err
	}
	settings := state.Op{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan([]byte(credentialsRow))}}
	if len(want.settings) > 0 {
		plain, err := json.Marshal(want.settings)
		if err != nil {
			return false, err
		}
		sealed, err := s.o.Secrets.Seal(credentialsPurpose, credentialsRow, plain)
		if err != nil {
			return false, err
		}
		settings = state.Op{Put: &state.Put{Space: mvcc.SpaceCA, Key: []byte(credentialsRow), Value: sealed}}
	}
	ops := []state.Op{{Put: &state.Put{Space: mvcc.SpaceCA, Key: []byte(scheduleRow), Value: row}}, settings}
	result, err := s.o.Core.Txn(ctx, s.o.System, &state.Txn{Space: mvcc.SpaceCA, Compare: have.unchanged, Success: ops}, false)
	return err == nil && result.Succeeded, err
}

// endSchedule ends backups by themselves. What has been made stays.
func (s *Service) endSchedule(ctx context.Context, who policy.Principal) error {
	if err := s.allow(who, actionSchedule, "none"); err != nil {
		return err
	}
	var ops []state.Op
	for _, row := range ScheduleRows() {
		ops = append(ops, state.Op{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan(row)}})
	}
	_, err := s.o.Core.Txn(ctx, s.o.System, &state.Txn{Space: mvcc.SpaceCA, Success: ops}, false)
	return err
}

// ScheduleRows are the keys in SpaceCA that hold a schedule, its credentials and what it has written. A restored cluster goes without: it may be a trial beside
// the former one, whose place is not its own.
func ScheduleRows() [][]byte {
	return [][]byte{[]byte(scheduleRow), []byte(credentialsRow), []byte(newestRow)}
}

// ScheduledTo returns where the schedule in a row went.
func ScheduledTo(row []byte) (string, error) {
	var s Schedule
	err := json.Unmarshal(row, &s)
	return s.To, err
}

// ScheduleCommand returns the command that sets the schedule of a row again, with every setting.
func ScheduleCommand(row []byte) (string, error) {
	var s Schedule
	if err := json.Unmarshal(row, &s); err != nil {
		return "", err
	}
	return s.view().Command(), nil
}

// Scheduled returns the schedule in force; nil if there is none.
func (s *Service) Scheduled(ctx context.Context) (*Schedule, error) {
	kv, err := s.row(ctx, scheduleRow, true)
	if err != nil || kv == nil {
		return nil, err
	}
	out := Schedule{revision: kv.ModRevision}
	if err := json.Unmarshal(kv.Value, &out); err != nil {
		return nil, fmt.Errorf("the row %s: %w", scheduleRow, err)
	}
	return &out, nil
}
