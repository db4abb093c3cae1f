package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// Backup files can disappear without notice: a disk may be unmounted, members may see different
// directories at the same path, or a lifecycle rule may expire objects. The leader therefore does
// not assume that previously written files still exist. Instead, the leader lists the destination
// and reports only the files in the listing.

// checks holds the state used to rate-limit listings of a destination.
type checks struct {
	// tip, chain and all are the times at which the newest file, the current chain and the whole
	// destination were last checked.
	tip, chain, all time.Time
	// chainCost and allCost are the costs of those listings, measured in files.
	chainCost, allCost int

	running *listing  // the listing in the background, or nil
	failed  bool      // the last listing in the background failed
	retryAt time.Time // earliest start of the next listing in the background

	suspect bool      // checkAll or a pass has failed, so the chain must not be extended until checkAll succeeds
	broken  time.Time // when the chain was last found broken
	breaks  int       // recent breaks of the chain, which delay the next full backup
	crowded bool      // so many names follow the newest file that checkTip does not list them
}

const (
	listPage = 1000 // files that S3 returns per request
	// fullCost is the listing cost of one full backup. Reading its header takes a separate request.
	fullCost = listPage / 8

	// crowdedCost is the cost above which the names after the newest file are no longer listed
	// before each incremental backup. Only the notes of the last recentNotes are listed then.
	crowdedCost, recentNotes = listPage / 2, 10 * time.Minute

	checkAllEvery = time.Hour

	// longestPause is the maximum delay between full backups to a destination that keeps losing
	// files.
	longestPause = 30 * time.Second
)

// pace holds the intervals between checks. A listing that costs less than one page also runs before
// every incremental backup. Larger listings, and all listings of a whole bucket, run in the
// background, and only the newest file is checked in between.
type pace struct {
	idle    time.Duration // between checks of the newest file while there are no writes
	chain   time.Duration // minimum between listings of the chain
	perFile time.Duration // minimum between listings for each listed file, which caps the traffic
	round   time.Duration // minimum between two rounds that open the files of the chain
	perOpen time.Duration // minimum between passes for each opened file, which caps the requests
}

var (
	directoryPace = pace{chain: 30 * time.Second, perOpen: 3 * time.Millisecond}
	// A bucket charges for requests and traffic.
	bucketPace = pace{idle: 30 * time.Second, chain: 5 * time.Minute, perFile: 50 * time.Millisecond, round: time.Hour, perOpen: 4 * time.Second}
)

func (c *chain) inBucket() bool { return blobstore.IsURL(c.schedule.To) }

// check compares the chain with the files at the destination and adjusts the chain if they differ.
// due indicates that an incremental backup is due. For the contexts, see step.
func (s *Service) check(ctx, stepCtx context.Context, now time.Time, due bool) error {
	c, k, p := &s.chain, &s.chain.checks, directoryPace
	if c.inBucket() {
		p = bucketPace
	}
	if c.rivals.expecting(now) {
		p.idle = min(p.idle, time.Second)
	}
	if c.history == 0 && c.inBucket() {
		if err := s.resumeRecorded(stepCtx, now); err != nil {
			return err
		}
	}
	if intact, err := s.finishListing(stepCtx, now); err != nil {
		return err
	} else if !intact || k.suspect || c.history <= c.schedule.Supersedes {
		return s.checkAll(stepCtx, now)
	}
	copying := due && (p.idle == 0 || s.o.Replica.Status().Applied > c.at.Index)
	isDue := func(last time.Time, every time.Duration, cost int) bool {
		return now.Sub(last).Abs() >= max(every, time.Duration(cost)*p.perFile) || copying && cost < listPage
	}
	// Only a successful listing clears the failure, and an idle cluster would not list for an hour.
	if isDue(k.all, checkAllEvery, k.allCost) || k.failed && k.allCost < listPage {
		if k.allCost < listPage && !c.inBucket() {
			if err := s.checkAll(stepCtx, now); err != nil || c.nextPass(now, p).limit == 0 {
				return err
			}
		} else {
			s.startListing(ctx, now, true, pass{})
		}
	}
	if c.base.Index == 0 {
		return nil // there is nothing to verify until the full backup is complete
	}
	// Listings without a pass must not postpone the rotation.
	next := c.nextPass(now, p)
	chainDue := isDue(k.chain, p.chain, k.chainCost) || next.limit > 0
	if chainDue && k.chainCost < listPage {
		c.rotation.begin(next)
		plan, err := s.readChain(stepCtx, c.store, c.base, c.at.Index, &next)
		err = cmp.Or(s.finishPass(next), err)
		if err != nil || s.confirmChain(plan, c.at.Index, now) {
			return err
		}
		return s.checkAll(stepCtx, now)
	}
	if chainDue {
		s.startListing(ctx, now, false, next)
	}
	if !copying && (!due || now.Sub(k.tip).Abs() < p.idle) {
		return nil
	}
	if ok, err := s.checkTip(stepCtx, now); err != nil {
		return err
	} else if ok {
		k.tip = now
		return nil
	}
	return s.checkAll(stepCtx, now)
}

// checkTip reports whether the newest file still exists. In a bucket, where a short listing is as
// cheap as a read, it also requires that no other writer has appeared.
func (s *Service) checkTip(ctx context.Context, now time.Time) (bool, error) {
	c := &s.chain
	after, direct := backupfile.NamePrefix(s.o.Cluster, c.tip.Index), !c.inBucket() || c.checks.crowded
	if direct {
		if _, err := backupplan.ReadHeader(ctx, c.store, c.tip.String()); err != nil || !c.inBucket() {
			return err == nil, nil
		}
		after = backupfile.NotePrefix(s.o.Cluster, now.Add(-recentNotes))
	}
	plan, err := backupplan.ReadNames(ctx, c.store, after)
	if err != nil {
		return false, err
	}
	h := plan.Cluster(s.o.Cluster).History(c.history)
	found := h != nil && !c.overtakenIn(h) && slices.ContainsFunc(h.Files, func(f *backupplan.File) bool { return f.Name == c.tip && f.Problem == nil })
	if !direct && !found || s.unexplained(plan) {
		return false, nil
	}
	s.hear(plan.Notes, now)
	c.checks.crowded = direct || listingCost(plan, c.tip) > crowdedCost
	return true, nil
}

// confirmChain reports whether a listing shows the chain intact, and records that. The listing
// began at the given time, when the chain ended at index.
func (s *Service) confirmChain(plan *backupplan.Plan, index uint64, began time.Time) bool {
	c, k := &s.chain, &s.chain.checks
	cluster := plan.Cluster(s.o.Cluster)
	if !unbroken(cluster, c.base, index) || c.overtakenIn(cluster.History(c.history)) || s.unexplained(plan) {
		return false
	}
	s.hear(plan.Notes, s.o.Now())
	k.chainCost, k.crowded = listingCost(plan, c.base), listingCost(plan, c.tip) > crowdedCost
	if k.running == nil || !began.Before(k.chain) { // a later listing may have finished first
		k.tip, k.chain = began, began
		s.updateProgress(func(p *backuptypes.Progress) { p.State, p.Checked = c.base.Time, began.UTC() })
	}
	return true
}

// listingCost returns the cost of listing the files of a cluster from a full backup on, or all
// files if from is zero.
func listingCost(p *backupplan.Plan, from backupfile.Name) (n int) {
	after := backupfile.NamePrefix(from.Cluster, from.Index)
	prefix, _, _ := strings.Cut(after, "-")
	for _, note := range p.Notes {
		if from.Cluster == 0 || note.To == from.Cluster {
			n++
		}
	}
	for _, o := range p.Others {
		if from.Cluster == 0 || o.Name > after && strings.HasPrefix(o.Name, prefix) {
			n++
		}
	}
	for _, c := range p.Clusters {
		for _, h := range c.Histories {
			for _, f := range h.Files {
				switch {
				case from.Cluster != 0 && (f.Cluster != from.Cluster || f.Index < from.Index):
				case f.Full():
					n += fullCost
				default:
					n++
				}
			}
		}
	}
	return n
}

// unbroken reports whether the cluster's files form an unbroken chain from the full backup base up
// to index.
func unbroken(cluster *backupplan.Cluster, base backupfile.Name, index uint64) bool {
	h := cluster.History(base.History)
	if h == nil {
		return false
	}
	span, ok := h.SpanAt(index)
	return ok && slices.ContainsFunc(span.Full, func(f *backupplan.File) bool { return f.Name == base })
}

// withheldFrom returns the error of a file in the chain of base that the destination has not
// delivered, or nil.
func withheldFrom(cluster *backupplan.Cluster, base backupfile.Name) error {
	if f := cluster.History(base.History).Withheld(func(f *backupplan.File) bool { return f.Name == base || f.Index > base.Index }); f != nil {
		return fmt.Errorf("cannot read %s: %w", f, f.Problem)
	}
	return nil
}

// overtakenIn reports whether another writer has extended h beyond the chain.
func (c *chain) overtakenIn(h *backupplan.History) bool {
	last := h.Last()
	return last.Index > c.at.Index && (c.full == nil || last.Name != c.full.name)
}

// checkAll lists the whole destination and waits for the result. If the chain is not intact,
// checkAll resumes it or starts a new chain.
func (s *Service) checkAll(ctx context.Context, now time.Time) error {
	c := &s.chain
	c.checks.cancelListing()
	c.checks.suspect = true
	plan, err := s.readAll(ctx, c.store, c.rotation.unusable)
	if err != nil {
		return err
	}
	c.rotation.forgetUsable(plan)
	if err := s.reportMissing(ctx, plan); err != nil {
		return err
	}
	s.surveyRivals(plan, now)
	mixed, err := s.examine(ctx, plan, now)
	if err != nil {
		return err
	}
	s.hear(plan.Notes, now)
	if mixed || c.history <= c.schedule.Supersedes || c.base.Index != 0 && !s.confirmChain(plan, c.at.Index, now) {
		if err := s.resume(ctx, plan, mixed, now); err != nil {
			return err
		}
	}
	s.recordContinuedFull(ctx)
	return s.confirmAll(ctx, plan, now)
}

func (s *Service) reportMissing(ctx context.Context, plan *backupplan.Plan) error {
	missing, err := s.findMissing(ctx, plan.Cluster(s.o.Cluster))
	if err == nil {
		s.updateProgress(func(p *backuptypes.Progress) { p.Missing = missing })
	}
	return err
}

// confirmAll records a listing of the whole destination in which the chain is intact or empty.
func (s *Service) confirmAll(ctx context.Context, plan *backupplan.Plan, began time.Time) error {
	c, k, cluster := &s.chain, &s.chain.checks, plan.Cluster(s.o.Cluster)
	if err := s.supersede(ctx, plan, began); err != nil {
		return err
	}
	s.surveyRivals(plan, began)
	c.rivals.listed = true
	k.all, k.allCost, k.failed, k.suspect = began, listingCost(plan, backupfile.Name{}), false, false
	if err := s.reportLosses(ctx, cluster); err != nil { // a large full backup must not delay this report
		k.all = time.Time{} // repeat the listing soon
		return err
	}
	if c.base.Index == 0 {
		return nil
	}
	gap, archived := c.newestGap(cluster), cluster.NewestArchived(began, c.schedule.Keep, c.schedule.Every)
	s.updateProgress(func(p *backuptypes.Progress) { p.Gap, p.Archived = gap, archived })
	return nil
}

// newestGap returns the newest gap before the chain, which must be intact.
func (c *chain) newestGap(cluster *backupplan.Cluster) (gap *backuptypes.Gap) {
	for _, h := range cluster.Histories {
		if cluster.Contested(h) != nil { // retention leaves a gap there
			continue
		}
		for _, g := range h.Gaps() {
			if h.ID != c.history || g.FromIndex < c.base.Index {
				gap = &g
			}
		}
	}
	return gap
}
