package backup

import (
	"cmp"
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
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// resume continues the chain from the files at the destination, provided that they are unbroken and
// belong to this cluster's history. Otherwise the next backup is a full backup. mixed means that a
// copy of the cluster has written to the chain's history.
func (s *Service) resume(ctx context.Context, plan *backupplan.Plan, mixed bool, now time.Time) error {
	c, k, cluster := &s.chain, &s.chain.checks, plan.Cluster(s.o.Cluster)
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	s.withdrawProgress()
	h, err := s.ownHistory(ctx, cluster)
	if err != nil {
		return err
	}
	deployed, err := s.readJSON(ctx, caspace.DeploymentRow, true, new(deployment))
	if err != nil {
		return err
	}
	previous := c.history
	working, unreadable := previous > c.schedule.Supersedes && !mixed, withheldFrom(cluster, c.base)
	if previous != 0 && previous <= c.schedule.Supersedes {
		clear(c.rivals.heard) // a rival that still runs answers again
	}
	s.cancelFull()
	previousBase := c.base
	c.at, c.base, c.tip = state.Position{}, backupfile.Name{}, backupfile.Name{}
	if h == nil || mixed {
		c.history, c.begun = nextHistory(plan, s.o.Cluster, deployed, c.schedule.Supersedes), now
	} else {
		c.history = h.ID
		s.continueFiles(h)
	}
	if c.base != previousBase {
		s.restartRotation()
	}
	s.holdLog(c.at.Index)
	if mixed && c.rivals.listed {
		s.mark(plan, cluster.History(previous), now)
	}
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
	if h := cluster.History(base.History); h == nil || h != cluster.Newest() || !unbroken(cluster, base, h.Last().Index) {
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

// ownHistory returns the history that this cluster may continue, or nil if there is none. That is
// the newest history, or the cluster's previous history if that competes with later ones. Its last
// file must be part of this cluster's log.
func (s *Service) ownHistory(ctx context.Context, cluster *backupplan.Cluster) (*backupplan.History, error) {
	newest, err := s.newestFull(ctx)
	if err != nil || cluster == nil {
		return nil, err
	}
	c, h := &s.chain, cluster.Newest()
	recorded, _ := backupfile.ParseName(newest.Name)
	if previous := cmp.Or(c.history, recorded.History); c.rivals.competes(previous) {
		h = cluster.History(previous)
	}
	if h == nil || h.ID <= c.schedule.Supersedes {
		return nil, nil
	}
	if h.ID == c.history && h.Last().Index <= c.at.Index {
		return h, nil // this leader has verified or written every file
	}
	switch err := s.checkFile(ctx, h.Last()); {
	case errors.Is(err, ErrDiverged):
		s.o.Log.Warn("the backups at the destination contain writes that this cluster does not have; starting a new history with a full backup", "to", c.schedule.To, "previous-history", h.ID.String(),
			"hint", "this cluster runs from an older copy of its data, or a copy wrote them. Both histories can be restored; to see them, run: holdfast backup list")
		return nil, nil
	case errors.Is(err, ErrHistoryUnknown):
		return nil, nil
	default:
		return h, err
	}
}

// checkFile is like checkHistory for the last entry of a file. It returns ErrHistoryUnknown if the
// header is unusable, or has no digest to confirm the file.
func (s *Service) checkFile(ctx context.Context, f *backupplan.File) error {
	info, err := backupplan.ReadHeader(ctx, s.chain.store, f.String())
	if err != nil && backupplan.Unavailable(ctx, err) {
		return err
	}
	if err != nil || f.Matches(info) != nil {
		return ErrHistoryUnknown
	}
	if err := s.checkHistory(ctx, positionOf(info)); err != nil || info.Digest != 0 {
		return err
	}
	return ErrHistoryUnknown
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

// nextHistory returns an ID that sorts after newest and after all histories of a cluster, or of all
// clusters if all is set. backupplan.Lineage.Latest relies on the latter.
func nextHistory(plan *backupplan.Plan, cluster uint64, all bool, newest backuptypes.History) backuptypes.History {
	for _, c := range plan.Clusters {
		for _, h := range c.Histories {
			if all || c.ID == cluster {
				newest = max(newest, h.ID)
			}
		}
	}
	for _, n := range plan.Notes { // they may name a history that has no files
		if all || n.Cluster == cluster {
			newest = max(newest, n.History, n.Other)
		}
	}
	var random [4]byte
	rand.Read(random[:])
	return newest.Next(binary.BigEndian.Uint32(random[:]))
}
