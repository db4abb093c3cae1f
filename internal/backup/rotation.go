package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// A listing does not show that a file can be read, and a restore needs every file of the chain. Some
// listings of the chain therefore include a pass that opens a part of its incremental backups. A
// round of passes begins with the newest file, so that it ends however fast the chain grows.

const (
	// maxUnusable limits the files that are opened again with each listing of the whole destination.
	maxUnusable = 4
	// maxFailedPasses is the number of consecutive passes that the destination may leave unanswered,
	// although it lists the chain, before the chain is replaced.
	maxFailedPasses = 3
)

// rotation is the state of the passes.
type rotation struct {
	round, pass time.Time         // when the latest round and the latest pass began
	before      uint64            // the round continues below this index; 0 between two rounds
	failures    int               // consecutive passes with a file that the destination did not deliver
	unusable    []backupfile.Name // from the latest pass that has found the chain broken
}

// pass describes the files that one listing opens. The zero value opens none.
type pass struct {
	began  time.Time
	before uint64 // see rotation.before
	limit  int

	// readChain sets the remaining fields.
	opened   bool               // the destination has answered for every file
	failure  error              // why it has not, if it has listed the chain
	next     uint64             // the new value of rotation.before
	unusable []*backupplan.File // the files that break the chain, oldest first
}

// nextPass returns the pass that is due, or the zero value.
func (c *chain) nextPass(now time.Time, p pace) pass {
	r := &c.rotation
	every := max(p.chain, time.Duration(c.checks.chainCost)*p.perFile)
	if now.Sub(r.pass).Abs() < every {
		return pass{}
	}
	if r.before == 0 && now.Sub(r.round).Abs() < p.round {
		return pass{}
	}
	return pass{began: now, before: r.before, limit: int(every / p.perOpen)}
}

// begin records the start of p, so that even a pass that fails is not repeated at once.
func (r *rotation) begin(p pass) {
	if p.limit > 0 {
		r.pass = p.began
	}
}

// restartRotation begins a round at once, because the chain or the schedule has changed.
func (s *Service) restartRotation() {
	r := &s.chain.rotation
	*r = rotation{unusable: r.unusable}
	s.updateProgress(func(p *backuptypes.Progress) { p.Opened = time.Time{} })
}

// forgetUsable keeps only the files that are still unusable in a plan from readAll. A new error of
// another file must pass through finishPass again.
func (r *rotation) forgetUsable(plan *backupplan.Plan) {
	r.unusable = slices.DeleteFunc(slices.Clone(r.unusable), func(name backupfile.Name) bool {
		f := plan.Cluster(name.Cluster).History(name.History).File(name)
		return f == nil || f.Problem == nil
	})
}

// readChain lists the chain from base up to index, and performs the pass p.
func (s *Service) readChain(ctx context.Context, store blobstore.Store, base backupfile.Name, index uint64, p *pass) (*backupplan.Plan, error) {
	plan, err := s.readPlan(ctx, store, backupfile.NamePrefix(base.Cluster, base.Index))
	if err != nil {
		return nil, err
	}
	cluster := plan.Cluster(base.Cluster)
	if p.limit == 0 || !unbroken(cluster, base, index) {
		return plan, nil
	}

	files := slices.DeleteFunc(cluster.History(base.History).Chain(base.Index), func(f *backupplan.File) bool {
		return f.Header != nil || p.before != 0 && f.Index >= p.before
	})
	if len(files) > p.limit {
		files = files[len(files)-p.limit:]
		p.next = files[0].Index
	}
	p.failure = plan.Open(ctx, store, files)
	if p.failure != nil {
		return nil, p.failure
	}
	p.opened = true

	if !unbroken(cluster, base, index) { // An overlapping file may replace an unusable one.
		p.unusable = slices.DeleteFunc(files, func(f *backupplan.File) bool { return f.Problem == nil })
	}
	return plan, nil
}

// finishPass advances the rotation. If p has found the chain broken, it withdraws the progress and
// returns an error. The destination may merely be having trouble, so the chain is replaced only if
// checkAll cannot use the same files after retryAfter.
func (s *Service) finishPass(p pass) error {
	if p.failure != nil {
		return s.failPass(p)
	}
	if !p.opened {
		return nil
	}

	c, r := &s.chain, &s.chain.rotation
	r.failures = 0
	if len(p.unusable) == 0 {
		if p.before == 0 {
			r.round = p.began
		}
		r.before = p.next
		if r.before == 0 {
			s.updateProgress(func(p *backuptypes.Progress) { p.Opened = r.round.UTC() })
		}
		return nil
	}

	// The round stays where it is, because checkAll opens only some of these files again.
	r.unusable = nil // A listing in the background may be reading the previous slice.
	for _, f := range p.unusable[:min(len(p.unusable), maxUnusable)] {
		r.unusable = append(r.unusable, f.Name)
	}
	c.checks.suspect = true
	c.checks.cancelListing() // It has not opened these files, so it would confirm the chain.
	c.nextLog = time.Time{}  // If the files are usable after all, the progress returns at once.

	err := fmt.Errorf("cannot read %s: %w", p.unusable[0], p.unusable[0].Problem)
	s.recordFailure(err, p.began)
	s.withdrawProgress()
	return err
}

// failPass counts a pass that the destination has not answered. The next pass opens the same files, so
// one object that always fails would stall the rotation, as it would a restore. In that case, failPass
// gives up the full backup of the chain, which makes the next one due, and returns an error.
func (s *Service) failPass(p pass) error {
	c := &s.chain
	c.rotation.failures++
	if c.rotation.failures < maxFailedPasses {
		return nil
	}

	c.base = backupfile.Name{}
	c.fullFailed = true // The failure lasts until the next full backup is complete.
	err := fmt.Errorf("cannot read %w", p.failure)
	s.recordFailure(err, p.began)
	s.withdrawProgress()
	return err
}

// withdrawProgress stops reporting that any writes are covered.
func (s *Service) withdrawProgress() {
	s.updateProgress(func(p *backuptypes.Progress) {
		p.State, p.Covered, p.Checked, p.Base = time.Time{}, time.Time{}, time.Time{}, ""
	})
}

// readAll lists the whole destination, and opens again the files that a pass could not use.
func (s *Service) readAll(ctx context.Context, store blobstore.Store, unusable []backupfile.Name) (*backupplan.Plan, error) {
	plan, err := s.readPlan(ctx, store, "")
	if err != nil || len(unusable) == 0 {
		return plan, err
	}

	for _, name := range unusable {
		f := plan.Cluster(name.Cluster).History(name.History).File(name)
		if f == nil {
			continue
		}
		// A file that now gets no answer is still unusable. An error would stop all further backups.
		if err := plan.Open(ctx, store, []*backupplan.File{f}); err != nil && f.Problem == nil {
			f.Problem = err
		}
	}
	return plan, cmp.Or(ctx.Err(), plan.Open(ctx, store, nil))
}
