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
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/state"
)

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
	working, unreadable := c.history != 0, withheldFrom(cluster, c.base)
	s.cancelFull()
	c.at, c.base, c.tip = state.Position{}, backupfile.Name{}, backupfile.Name{}
	if h == nil {
		c.history = nextHistory(plan, cluster, deployed)
	} else {
		c.history = h.ID
		s.continueFiles(h)
	}
	s.holdLog(c.at.Index)
	if c.base.Index != 0 {
		s.confirmChain(plan, c.at.Index, now)
	} else if working {
		if unreadable != nil {
			s.recordFailure(unreadable, now)
			c.fullFailed = true // the failure lasts until the next full backup is complete
		} else {
			s.o.Log.Warn("the chain of backup files at the destination is broken; taking a new full backup", "to", c.schedule.To)
			s.updateProgress(func(p *backuptypes.Progress) { p.Broken = now.UTC() })
		}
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

// resumeRecorded continues the chain of the recorded full backup if that chain is intact, so that a
// new leader's incremental backups need not wait for a listing of the whole destination.
func (s *Service) resumeRecorded(ctx context.Context, now time.Time) error {
	c := &s.chain
	newest, err := s.newestFull(ctx)
	base, ok := backupfile.ParseName(newest.Name)
	if err != nil || !ok || base.Cluster != s.o.Cluster {
		return err
	}
	plan, err := s.readPlan(ctx, c.store, backupfile.NamePrefix(base.Cluster, base.Index))
	if err != nil {
		return nil // the listing of the whole destination reports the error
	}
	cluster := plan.Cluster(s.o.Cluster)
	if h := cluster.History(base.History); h == nil || !unbroken(cluster, base, h.Last().Index) {
		return nil
	}
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	h, err := s.ownHistory(ctx, cluster)
	if err != nil || h == nil {
		return err
	}
	if s.continueFiles(h); c.base.Index != 0 {
		c.history = h.ID
		s.holdLog(c.at.Index)
		s.confirmChain(plan, c.at.Index, now)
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
