package overview

import (
	"cmp"
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/console/web"
)

// listing is the restore plan of the backup destination.
type listing struct {
	*backuptypes.Listing
	periods []period // those of the current cluster first, and then the newest first
	// source is Destination with the S3 endpoint and region that the cluster has stored. Without
	// them, a command on another host would look for the bucket at Amazon.
	source string

	// The listing is out of date when either of these has changed.
	status  backuptypes.Status
	checked string // see section.checkedProblems
}

// period is a period in which each time can be restored.
type period struct {
	backuptypes.Period
	// End is Until, or a later time up to which the cluster is known to have written nothing. The
	// state at such a time is the state at Until.
	End time.Time
}

// newListing combines the plan with the schedule and the leader's progress, which may be nil. An idle
// cluster writes no files, so only the leader can tell that the newest file is still current. Its
// word counts only if the files at the destination reach exactly the log entry that it names.
func newListing(l *backuptypes.Listing, status backuptypes.Status) *listing {
	out, progress := &listing{Listing: l, source: l.Destination, status: status}, status.Progress
	if s := status.Schedule; s != nil && s.To == l.Destination {
		out.source = cmp.Or(s.Resolved, s.To)
	}
	for _, p := range l.Periods() {
		end := p.Until
		if progress != nil && p.Cluster == l.Current && p.Ranges[len(p.Ranges)-1].UntilIndex == progress.Index && progress.Covered.After(end) {
			if base, ok := backupfile.ParseName(progress.Base); ok && base.History == p.History {
				end = progress.Covered
			}
		}
		out.periods = append(out.periods, period{p, end})
	}
	slices.Reverse(out.periods)
	slices.SortStableFunc(out.periods, func(a, b period) int { return cmp.Compare(out.rank(a.Cluster), out.rank(b.Cluster)) })
	return out
}

// rank orders the current cluster before the others.
func (l *listing) rank(cluster string) int {
	if cluster == l.Current {
		return 0
	}
	return 1
}

// slowWait is how long a part waits for the destination before it reports that it is still waiting.
const slowWait = 5 * time.Second

// currentListing returns a listing that is as recent as its cost allows, and that is not older than
// the latest change in the state of the backups. If the time needed has passed, the listing is not
// older than that time either. needed is zero if the user has not asked about a time. It returns nil
// if the member is still listing.
func (s *section) currentListing(r *web.Request, needed time.Time) (*call[*listing], error) {
	cache, query := &s.opened, backuptypes.ListQuery{}
	if needed.IsZero() {
		cache, query.Quick = &s.listing, true
	}

	status, err := backupStatus(r)
	if err != nil {
		return nil, err
	}
	checked := s.checkedProblems()
	current := func(c *call[*listing]) bool {
		if c.err == nil && (!sameState(&c.value.status, &status) || c.value.checked != checked) {
			return false
		}
		if c.err == nil && awaits(&c.value.status, needed) && !awaits(&status, needed) {
			return false
		}
		return needed.Before(c.began) || needed.After(time.Now())
	}

	ctx, cancel := context.WithTimeout(r.Context(), slowWait)
	defer cancel()
	reuse := func(c *call[*listing]) bool { return c.resting(listingRest) && current(c) }
	c, _ := cache.get(ctx, reuse, func(ctx context.Context) (*listing, error) {
		// The status was read first, so the listing contains all files that its progress refers to.
		files, err := api.ListBackups.Call(ctx, r.Cluster, query)
		if err != nil {
			return nil, err
		}
		l := newListing(&files, status)
		l.checked = checked
		return l, nil
	})
	if c != nil && !current(c) { // The call was already in progress. The next request starts another.
		return nil, nil
	}
	return c, nil
}

// awaits reports whether the schedule works, but has not reached the time t yet.
func awaits(status *backuptypes.Status, t time.Time) bool {
	return len(status.KnownProblems()) == 0 && t.After(status.Progress.Covered)
}

const (
	// backupsEvery is the refresh interval of a part that shows a listing.
	backupsEvery = 10 * time.Second
	// listingRest is the longest time for which a listing is reused.
	listingRest = 5 * time.Minute
	// pendingEvery is the refresh interval of a part that waits for the destination.
	pendingEvery = 100 * time.Millisecond
)

// slowView returns the view for the result of a request that lists the destination. c is nil if the
// request is still in progress.
func slowView[T any](c *call[T], what string, view func(T) web.View) web.View {
	if c == nil {
		return web.View{Template: "listing-pending", Refresh: pendingEvery}
	}
	if p := web.ProblemOf(c.err); p != nil {
		v := web.View{Template: "absent", Data: absent{what, p}}
		if p.State != "denied" && p.State != "unsupported" {
			v.Refresh = backupsEvery / 2
		}
		return v
	}
	return view(c.value)
}
