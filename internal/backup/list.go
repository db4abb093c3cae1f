package backup

import (
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

var (
	errNothingToList = fault.New(fault.NotFound, "the cluster has no backup schedule").WithHint("specify a destination: holdfast backup list FROM")
	errUnreadable    = fault.New(fault.Conflict, "the member cannot read the backup destination")
)

// List returns what can be restored from the destination of the schedule, as this member sees it
// now.
func (s *Service) List(ctx context.Context, who policy.Principal, q backuptypes.ListQuery) (*backuptypes.Listing, error) {
	if err := s.o.Core.Permit(who, policy.StatusRead); err != nil {
		return nil, err
	}
	var l *backuptypes.Listing
	err := s.readDestination(ctx, func(schedule *Schedule, store blobstore.Store) error {
		began := s.o.Now()
		plan, err := s.readPlan(ctx, store, "")
		if err == nil && !q.Quick {
			err = plan.OpenIncremental(ctx, store)
		}
		if err != nil {
			return err
		}
		l, err = plan.List(ctx, store, schedule.To, began)
		return err
	})
	if err != nil {
		return nil, err
	}
	l.Current = fmt.Sprintf("%016x", s.o.Cluster)
	return l, nil
}

// reader is the store shared by all requests that read the destination. Sharing matters because
// each store limits the number of threads that a hung mount can block.
type reader struct {
	store    blobstore.Store
	revision int64 // revision of the schedule
}

// readDestination calls read with the schedule's destination. Calls are serialized because listing
// is expensive.
func (s *Service) readDestination(ctx context.Context, read func(*Schedule, blobstore.Store) error) error {
	schedule, err := s.scheduled(ctx)
	if err != nil {
		return err
	}
	if schedule == nil {
		return errNothingToList
	}
	var r reader
	select {
	case r = <-s.reader:
		defer func() { s.reader <- r }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if r.store == nil || r.revision != schedule.revision {
		store, err := s.destination(ctx, schedule)
		if err != nil {
			return err
		}
		r = reader{store, schedule.revision}
	}
	if err := read(schedule, r.store); err != nil {
		return errUnreadable.WithHint("%s", backupplan.Reason(err))
	}
	return nil
}

// lateAfter is how long an incremental backup may be overdue before Check reports it.
const lateAfter = time.Minute

// Check returns the status, and compares it with the files that are at the destination now.
func (s *Service) Check(ctx context.Context, who policy.Principal) (*backuptypes.Checked, error) {
	status, err := s.Status(ctx, who)
	if err != nil {
		return nil, err
	}
	out := &backuptypes.Checked{Status: *status, Problems: append([]string{}, status.KnownProblems()...)}
	p := status.Progress
	if p == nil || !p.HasChain() {
		return out, nil
	}

	add := func(format string, args ...any) { out.Problems = append(out.Problems, fmt.Sprintf(format, args...)) }
	base, ok := backupfile.ParseName(p.Base)
	if !ok {
		add("the leader's full backup has a name that this release cannot read: upgrade this member")
		return out, nil
	}
	if s.o.Now().Sub(p.Covered) > time.Duration(status.Schedule.Log)*time.Second+lateAfter {
		add("the writes since %s have not been backed up", p.Covered.Format(time.RFC3339))
	}
	err = s.readDestination(ctx, func(schedule *Schedule, store blobstore.Store) error {
		plan, err := s.readPlan(ctx, store, backupfile.NamePrefix(base.Cluster, base.Index))
		// Monitoring and the console repeat this check, and a bucket charges for each request. There,
		// the leader's rotation opens the files, and its progress reports an unusable one.
		if err == nil && !blobstore.IsURL(schedule.To) {
			err = plan.OpenIncremental(ctx, store)
		}
		if err != nil || unbroken(plan.Cluster(base.Cluster), base, p.Index) {
			return err
		}
		if err := withheldFrom(plan.Cluster(base.Cluster), base); err != nil {
			add("%s. A restore of the newest writes needs that file. Make it readable for every member; "+
				"if that is impossible, move it out of the destination, so that the leader takes a new full backup", backupplan.Reason(err))
			return nil
		}
		add("files are missing or unusable between the full backup taken at %s and the newest write. "+
			"Run `holdfast backup list`, and move any corrupt file out of the destination, so that the leader takes a new full backup", base.Time.Format(time.RFC3339))
		return nil
	})
	if err != nil {
		add("%s", backupplan.Reason(err))
	}
	return out, nil
}
