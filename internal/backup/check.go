package backup

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/state"
)

// Backup files can disappear without notice: a disk may be unmounted, members may see different
// directories at the same path, or a lifecycle rule may expire objects. The leader therefore does
// not assume that previously written files still exist. Instead, the leader lists the destination
// and reports only the files in the listing.

// checks holds the state used to rate-limit listings of a destination.
type checks struct {
	chain, all time.Time // when the current chain and the whole destination were last listed
	// chainCost and allCost are the costs of those listings, measured in files.
	chainCost, allCost int

	broken    time.Time // when the chain was last found broken
	breaks    int       // recent breaks of the chain, which delay the next full backup
	overtaken time.Time // when another writer was last found ahead of this one
}

const (
	listPage = 1000 // files that S3 returns per request
	// fullCost is the listing cost of one full backup. Reading its header takes a separate request.
	fullCost = listPage / 8

	// If a listing costs less than one page, it runs before every incremental backup. Larger
	// listings run at these intervals, and only the newest file is checked in between.
	checkChainEvery = 30 * time.Second
	checkAllEvery   = time.Hour

	// longestPause is the maximum delay between full backups to a destination that keeps losing
	// files.
	longestPause = 30 * time.Second
	// overtakeEvery limits how often two clusters that run from copies of the same data directory
	// can take the destination over from each other.
	overtakeEvery = 10 * time.Minute
)

var errOtherWriter = fault.New(fault.Conflict, "another cluster with the same ID writes to the backup destination").
	WithHint("the other cluster was started from a copy of this cluster's data directory; stop that cluster, or configure a different backup destination for it")

// check compares the chain with the files at the destination and adjusts the chain if they differ.
// copying indicates that an incremental backup is about to extend the chain.
func (s *Service) check(ctx context.Context, now time.Time, copying bool) error {
	c, k := &s.chain, &s.chain.checks
	switch {
	case now.Sub(k.all).Abs() >= checkAllEvery || copying && k.allCost < listPage:
		return s.checkAll(ctx, now)
	case c.base.Index == 0:
		return nil // there is nothing to verify until the full backup is complete
	case now.Sub(k.chain).Abs() >= checkChainEvery || copying && k.chainCost < listPage:
		plan, err := s.readPlan(ctx, c.store, backupfile.NamePrefix(s.o.Cluster, c.base.Index))
		if err != nil {
			return err
		}
		if cluster := plan.Cluster(s.o.Cluster); c.intact(cluster) {
			k.chain, k.chainCost = now, listingCost(plan)
			s.updateProgress(func(p *backuptypes.Progress) { p.Checked = now.UTC() })
			return nil
		}
	case !copying:
		return nil
	default:
		if _, err := backupplan.ReadHeader(ctx, c.store, c.tip.String()); err == nil {
			return nil
		}
	}
	return s.checkAll(ctx, now)
}

func listingCost(p *backupplan.Plan) int {
	n := len(p.Others)
	for _, c := range p.Clusters {
		for _, h := range c.Histories {
			n += len(h.Files) + (fullCost-1)*len(h.Full())
		}
	}
	return n
}

// unbroken reports whether the cluster's files form an unbroken chain from the full backup base up
// to index.
func unbroken(cluster *backupplan.Cluster, base backupfile.Name, index uint64) bool {
	h := cluster.History(base.History)
	if h == nil || h != cluster.Newest() {
		return false
	}
	span, ok := h.SpanAt(index)
	return ok && slices.ContainsFunc(span.Full, func(f *backupplan.File) bool { return f.Name == base })
}

// intact reports whether the chain is unbroken, and no other writer has extended it.
func (c *chain) intact(cluster *backupplan.Cluster) bool {
	if !unbroken(cluster, c.base, c.at.Index) {
		return false
	}
	last := cluster.Newest().Last()
	return last.Index <= c.at.Index || c.full != nil && last.Name == c.full.name
}

// checkAll is like check, but always lists the whole destination.
func (s *Service) checkAll(ctx context.Context, now time.Time) error {
	c, k := &s.chain, &s.chain.checks
	plan, err := s.readPlan(ctx, c.store, "")
	if err != nil {
		return err
	}
	cluster := plan.Cluster(s.o.Cluster)
	missing, err := s.findMissing(ctx, cluster)
	if err != nil {
		return err
	}
	s.updateProgress(func(p *backuptypes.Progress) { p.Missing = missing })
	if c.history == 0 || c.base.Index != 0 && !c.intact(cluster) {
		if err := s.resume(ctx, plan, now); err != nil {
			return err
		}
	}
	k.all, k.chain, k.allCost, k.chainCost = now, now, listingCost(plan), 0
	s.updateProgress(func(p *backuptypes.Progress) {
		if c.base.Index != 0 {
			p.State, p.Checked = c.base.Time, now.UTC()
			p.Gap, p.Abandoned = c.losses(cluster)
		}
	})
	return nil
}

// losses returns the newest gap before the chain, and the newest history that the cluster abandoned
// by reverting to an older copy of its data. The chain must be intact.
func (c *chain) losses(cluster *backupplan.Cluster) (gap *backuptypes.Gap, abandoned *backuptypes.History) {
	for i, h := range cluster.Histories {
		for _, g := range h.Gaps() {
			if h.ID != c.history || g.FromIndex < c.base.Index {
				gap = &g
			}
		}
		// An older release appends to history 0 whenever it is the leader, even after other
		// histories have started.
		later := cluster.Histories[i+1:]
		for h.ID == 0 && len(later) > 1 && later[0].Files[0].Time.Before(h.Last().Time) {
			later = later[1:]
		}
		if len(later) > 0 && h.Last().Index > later[0].Files[0].Index {
			id := h.ID
			abandoned = &id
		}
	}
	return gap, abandoned
}

// resume continues the chain from the files at the destination, provided that they are unbroken and
// belong to this cluster's history. Otherwise the next backup is a full backup.
func (s *Service) resume(ctx context.Context, plan *backupplan.Plan, now time.Time) error {
	c, k, cluster := &s.chain, &s.chain.checks, plan.Cluster(s.o.Cluster)
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	// The progress reported so far is no longer valid.
	s.updateProgress(func(p *backuptypes.Progress) {
		p.State, p.Covered, p.Checked, p.Base = time.Time{}, time.Time{}, time.Time{}, ""
	})
	h, err := s.ownHistory(ctx, cluster)
	if err != nil {
		return err
	}
	if own := cluster.History(c.history); h == nil && own != nil && own != cluster.Newest() {
		if now.Sub(k.overtaken).Abs() < overtakeEvery {
			return errOtherWriter
		}
		k.overtaken = now
	}
	deployed, err := s.readJSON(ctx, DeploymentRow, true, new(deployment))
	if err != nil {
		return err
	}
	working := c.history != 0
	s.cancelFull()
	c.at, c.base, c.tip = state.Position{}, backupfile.Name{}, backupfile.Name{}
	if h == nil {
		c.history = nextHistory(plan, cluster, deployed)
	} else {
		c.history = h.ID
		s.continueFiles(h)
	}
	s.holdLog(c.at.Index)
	if working && c.base.Index == 0 {
		s.o.Log.Warn("the chain of backup files at the destination is broken; taking a new full backup", "to", c.schedule.To)
		s.updateProgress(func(p *backuptypes.Progress) { p.Broken = now.UTC() })
		if now.Sub(k.broken).Abs() > 4*longestPause {
			k.breaks = 0
		}
		// The first break is repaired immediately, and the following ones after 1s, 3s, 7s and so
		// on.
		pause := wait.Backoff{First: time.Second, Limit: longestPause + time.Second}.Delay(k.breaks) - time.Second
		c.nextFull, k.broken, k.breaks = now.Add(pause), now, k.breaks+1
	}
	return nil
}

// ownHistory returns the newest history at the destination if all of it is known to be part of this
// cluster's log, and nil otherwise.
func (s *Service) ownHistory(ctx context.Context, cluster *backupplan.Cluster) (*backupplan.History, error) {
	if cluster == nil {
		return nil, nil
	}
	c, h := &s.chain, cluster.Newest()
	last := h.Last()
	if h.ID == 0 {
		return nil, nil
	}
	if h.ID == c.history && last.Index <= c.at.Index {
		return h, nil // this leader has verified or written every file
	}
	info, err := backupplan.ReadHeader(ctx, c.store, last.String())
	if err != nil && backupplan.Unavailable(ctx, err) {
		return nil, err
	}
	if err != nil || last.Matches(info) != nil || info.Digest == 0 {
		return nil, nil
	}
	switch err := s.checkHistory(ctx, positionOf(info)); {
	case errors.Is(err, ErrDiverged):
		s.o.Log.Warn("the backups at the destination contain writes that this cluster does not have, because it runs from an older copy of its data; "+
			"starting a new history with a full backup", "to", c.schedule.To, "previous-history", h.ID.String(), "hint", "both histories can be restored; to see them, run: holdfast backup list")
		return nil, nil
	case errors.Is(err, ErrHistoryUnknown):
		return nil, nil
	default:
		return h, err
	}
}

// continueFiles resumes the chain from the last span of h, unless there are files beyond that span.
func (s *Service) continueFiles(h *backupplan.History) {
	c := &s.chain
	span, ok := h.SpanAt(h.Last().Index)
	if !ok {
		return
	}
	c.at, c.tip = positionOf(*span.End.Header), span.End.Name
	// The same key must decrypt the full backup and every file after it.
	base := span.Full[len(span.Full)-1]
	if base.Keys == c.keys && !slices.ContainsFunc(h.Chain(base.Index), func(f *backupplan.File) bool { return f.Keys != c.keys }) {
		c.base = base.Name
		s.updateProgress(func(p *backuptypes.Progress) { p.Covered, p.Base, p.Index = span.Until, base.String(), c.at.Index })
	}
}

func positionOf(i backupfile.Info) state.Position {
	return state.Position{Index: i.Index, Term: i.Term, Digest: i.Digest, Origin: i.Origin}
}

// nextHistory returns an ID that sorts after all histories of a cluster, or of all clusters if
// all is set. backupplan.Plan.Latest relies on the latter.
func nextHistory(plan *backupplan.Plan, cluster *backupplan.Cluster, all bool) backuptypes.History {
	var newest backuptypes.History
	for _, c := range plan.Clusters {
		for _, h := range c.Histories {
			if all || c == cluster {
				newest = max(newest, h.ID)
			}
		}
	}
	var random [4]byte
	rand.Read(random[:])
	return newest.Next(binary.BigEndian.Uint32(random[:]))
}
