package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"math"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// ChangeSchedule applies c to the stored schedule.
func (s *Service) ChangeSchedule(ctx context.Context, who policy.Principal, c backuptypes.ScheduleChange) (*backuptypes.ScheduleResult, error) {
	var lost []backuptypes.HistorySummary // the change resets the leader's progress, which may list them
	result, err := s.putSchedule(ctx, who, c.To, c.OverSocket, c.DryRun, func(have stored) (d draft, err error) {
		if blobstore.Settings(c.Credentials).Temporary() {
			return d, errTemporaryKey
		}
		if c.To != "" && have.settings.Temporary() { // an earlier release has stored that key
			have.settings = have.settings.WithoutKeys()
		}

		if d.view, err = ApplyChange(c, have.view); err != nil {
			return d, err
		}
		if d.shortenFrom = c.ShortenFrom; c.KeepExisting {
			if d.view.Keep, err = s.retain(ctx, c, have.view, d.view.Keep); err != nil {
				return d, err
			}
		}
		if c.Supersede {
			status, err := s.Status(ctx, who)
			if err != nil {
				return d, err
			}
			lost = status.Lost
			if d.supersedes, err = newestRival(status); err != nil {
				return d, err
			}
		}
		from := ""
		if have.view != nil {
			from = have.view.To
		}
		d.probe = c.To != "" || c.MemberCredentials || len(c.Credentials) > 0
		d.keepImplied = (c.Keep == nil || c.KeepExisting) && d.view.To != from
		switch {
		case !c.MemberCredentials:
			d.settings, err = have.settings.Update(from, d.view.To, c.Credentials, s.o.Getenv)
		case len(c.Credentials) > 0 || !blobstore.IsURL(d.view.To) && c.To == "":
			err = fault.New(fault.Invalid, "--member-credentials requires an S3 destination and cannot be combined with explicit credentials")
		case d.view.To == from:
			d.settings = have.settings.WithoutKeys()
		}
		return d, err
	})
	if c.Supersede && !c.DryRun && (err == nil || errors.Is(err, errNoSchedule) && !changesSettings(c)) {
		result = cmp.Or(result, new(backuptypes.ScheduleResult)) // a loss outlasts the schedule
		result.Accepted, err = s.acceptLosses(ctx, lost)
	}
	if err != nil {
		return nil, err
	}
	status, err := s.Status(ctx, who)
	if err != nil {
		return nil, err
	}
	result.Status = *status
	return result, nil
}

// changesSettings reports whether c changes a setting other than the destination.
func changesSettings(c backuptypes.ScheduleChange) bool {
	return c.Every != nil || c.Log != nil || c.Keep != nil || c.Recipients != nil || c.MemberCredentials
}

var errRivalsUnknown = fault.New(fault.Unavailable, "the leader has not confirmed a full backup at the destination yet").
	WithHint("nothing was changed. Try again once `holdfast backup status` shows a full backup")

// newestRival returns the newest history of the competition that the leader reports, or 0 if there
// is no competition.
func newestRival(status *backuptypes.Status) (newest backuptypes.History, err error) {
	if status.Schedule == nil {
		return 0, errRivalsUnknown.WithHint("nothing was changed. Create the schedule without --supersede, and repeat this command once `holdfast backup status` shows a full backup")
	}
	p := cmp.Or(status.Progress, new(backuptypes.Progress))
	base, ok := backupfile.ParseName(p.Base)
	if !ok {
		return 0, errRivalsUnknown
	}
	if p.Undecided || len(p.Rivals) > 0 {
		newest = base.History
	}
	for _, r := range p.Rivals {
		if r.Cluster == status.Cluster {
			newest = max(newest, r.History)
		}
	}
	return newest, nil
}

var errShortened = fault.New(fault.Conflict, "a shorter retention period deletes backups")

// retain returns the retention period for a change that must not shorten it unasked. If a restore
// has removed the schedule, the period of that schedule counts.
func (s *Service) retain(ctx context.Context, c backuptypes.ScheduleChange, have *backuptypes.ScheduleView, keep int64) (int64, error) {
	if have == nil {
		var d deployment
		if _, err := s.space.Load(ctx, []byte(caspace.DeploymentRow), false, &d); err != nil || d.Previous == nil {
			return keep, err
		}
		have = d.Previous.view()
	}
	switch {
	case c.Keep == nil:
		return max(keep, have.Keep), nil
	case keep < have.Keep && c.ShortenFrom != have.Keep:
		return 0, errShortened.WithHint("to confirm that, add shorten-from: %s", backuptypes.DurationText(have.Keep))
	}
	return keep, nil
}

var errNoSchedule = fault.New(fault.NotFound, "there is no backup schedule to change").
	WithHint("specify a destination to create one: holdfast backup schedule TO")

// ApplyChange returns the result of applying c to have, or to the defaults if have is nil.
func ApplyChange(c backuptypes.ScheduleChange, have *backuptypes.ScheduleView) (backuptypes.ScheduleView, error) {
	v := backuptypes.ScheduleView{Every: seconds(DefaultEvery), Log: seconds(DefaultLog), Keep: seconds(DefaultKeep)}
	if have != nil {
		v = *have
	} else if c.To == "" {
		return v, errNoSchedule
	}
	if c.To != "" {
		v.To, v.Resolved = c.To, ""
	}
	if c.Every != nil {
		v.Every = *c.Every
	}
	if c.Log != nil {
		v.Log = *c.Log
	}
	if c.Keep != nil {
		v.Keep = *c.Keep
	}
	if c.Recipients != nil {
		v.Recipients = c.Recipients
	}
	return v, nil
}

// CheckSchedule returns an error if the intervals or the recipients of v are invalid.
func CheckSchedule(v backuptypes.ScheduleView) error { return scheduleOf(v).validate() }

func (s *Schedule) view() *backuptypes.ScheduleView {
	return &backuptypes.ScheduleView{To: s.To, Every: seconds(s.Every), Log: seconds(s.Log), Keep: seconds(s.Keep), Recipients: s.Recipients, By: s.By, Created: s.Created, Resolved: s.Resolved, Added: s.Added}
}

func scheduleOf(v backuptypes.ScheduleView) *Schedule {
	return &Schedule{To: v.To, Every: duration(v.Every), Log: duration(v.Log), Keep: duration(v.Keep), Recipients: v.Recipients}
}

func seconds(d time.Duration) int64 { return int64(d / time.Second) }

// duration converts seconds to a Duration. The result saturates, because an overflow could shorten
// a long retention period.
func duration(n int64) time.Duration {
	return time.Duration(min(max(n, 0), seconds(math.MaxInt64))) * time.Second
}

// errUnwritable is returned for a schedule whose destination the member cannot use.
var errUnwritable = fault.New(fault.Invalid, "the member cannot write to the backup destination")

// probeName is the name prefix of probe files. Each probe uses a unique name, because a destination
// with a retention lock does not allow the file to be deleted.
const probeName = "holdfast-probe"

// probeWait must be shorter than the CLI's 10-second timeout for a member's response.
const probeWait = 8 * time.Second

// checkDraft rejects a schedule that cannot work, and returns the result of probing the
// destination.
func (s *Service) checkDraft(ctx context.Context, want draft) (*backuptypes.DestinationReport, error) {
	schedule := scheduleOf(want.view)
	if err := schedule.validate(); err != nil {
		return nil, err
	}
	if _, err := s.fileOptions(ctx, Request{Recipients: schedule.Recipients}); err != nil {
		return nil, err // no key could decrypt the backups
	}
	if s.o.Secrets == nil && len(want.settings) > 0 {
		return nil, fault.New(fault.Unsupported, "this cluster cannot store S3 credentials").
			WithHint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment of every member, and use --member-credentials")
	}
	if blobstore.UsesKMS(schedule.To) {
		if err := s.checkLevel(ctx, state.BucketKMSLevel); err != nil {
			return nil, err
		}
	}
	if !want.probe { // allow extending the retention period while the destination is down
		return nil, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, probeWait, blobstore.ErrNoAnswer)
	defer cancel()
	if err := checkDirectory(ctx, schedule.To, s.o.DataDir, ownSandbox()); err != nil {
		return nil, err
	}
	store, err := s.open(schedule.To, want.settings.Over(s.o.Getenv))
	const limit = probeWait - time.Second // a slow probe must leave time for checkImpliedKeep
	probing, stop := context.WithTimeoutCause(ctx, limit, blobstore.ErrNoAnswer)
	defer stop()
	var report *backuptypes.DestinationReport
	if err == nil {
		report, err = blobstore.Probe(probing, store, probeName+"-"+rand.Text())
	}
	if err == nil {
		report.Unchecked, err = s.checkShared(probing, store, schedule.To)
	}
	switch {
	case err == nil && want.keepImplied:
		return report, s.checkImpliedKeep(ctx, store, max(schedule.Keep, duration(want.shortenFrom)))
	case err != nil && errors.Is(context.Cause(probing), blobstore.ErrNoAnswer) && !errors.Is(err, blobstore.ErrRefused):
		return nil, blobstore.ErrNoAnswer.WithHint("a test file was not written, read and listed within %s", limit)
	case err != nil && !errors.As(err, new(*fault.Error)) && blobstore.IsURL(schedule.To):
		return nil, errUnwritable.WithHint("%v. Check the endpoint and the state of the object store, and try again", err)
	case err != nil && !errors.As(err, new(*fault.Error)):
		return nil, errUnwritable.WithHint("%v. On every member, make the destination writable by the user that runs the member", err)
	}
	return report, err
}

// ErrKeepNeeded is returned for a schedule that would delete the backups of an earlier schedule.
var ErrKeepNeeded = fault.New(fault.Conflict, "the retention policy could delete existing backups of this cluster at the destination")

// checkImpliedKeep rejects an implicit retention period that would delete backups left by an
// earlier schedule. A period is implicit if the admin did not specify it for this destination.
// Retention always keeps the newest full backup that predates the period, so files are deleted only
// if at least two full backups predate the period.
func (s *Service) checkImpliedKeep(ctx context.Context, store blobstore.Store, keep time.Duration) error {
	files, err := store.List(ctx)
	if err != nil {
		return ErrKeepNeeded.WithHint("the destination could not be listed in time (%v). Repeat the command with --keep", err)
	}
	now := s.o.Now()
	var old []time.Time
	for _, f := range files {
		if n, ok := backupfile.ParseName(f.Name); ok && n.Cluster == s.o.Cluster && n.Kind == backupfile.KindState && now.Sub(n.Time) > keep {
			old = append(old, n.Time)
		}
	}
	if len(old) < 2 {
		return nil
	}
	oldest := slices.MinFunc(old, time.Time.Compare)
	return ErrKeepNeeded.WithHint("the oldest backup is from %s. Repeat the command with --keep %dd or more to keep all backups for now, or with --keep %s to delete the older backups",
		oldest.UTC().Format(time.DateOnly), now.Sub(oldest)/(24*time.Hour)+1, certs.Duration(keep))
}
