package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// A cluster that starts from a copy of a data directory cannot tell whether it replaces the
// original or runs beside it. Only the original can tell, because it sees foreign files appear. It
// then marks the destination with a note, and both clusters continue their own histories. Clusters
// that run side by side also answer each other's notes, so that each knows when the other stops.
// See docs/decisions/0290-competing-histories.md.

const (
	// answerEvery is the interval between the notes to a rival that is running.
	answerEvery = 20 * time.Second
	// rivalSilence is how long a rival counts as running after its last note. It exceeds the time
	// that a running cluster needs to notice a note and answer it.
	rivalSilence = 90 * time.Second
	// fenceWait is how long a leader waits before it greets related clusters. A previous cluster
	// that returns after a failover is normally read-only by then.
	fenceWait = 10 * time.Second
	// maxDoubtful limits the headers that are read to check one listing.
	maxDoubtful = 8
	// maxReported limits the lists in backuptypes.Progress.
	maxReported = 8
)

// writer identifies the leader of a history.
type writer struct {
	cluster uint64
	history backuptypes.History
}

// rivals is what the leader knows about the other writers at the destination.
type rivals struct {
	// The following fields describe the last listing of the whole destination.
	listed    bool // there has been such a listing, so later files have appeared under this leader
	summaries map[writer]backuptypes.HistorySummary
	competing []backuptypes.History // see backupplan.Cluster.Competing
	greet     []uint64              // the clusters that may be running without knowing this history
	foreign   []backuptypes.HistorySummary
	undecided bool // see backupplan.Relative.Undecided

	notes     map[backupfile.Note]time.Time // the known notes, and when each was first seen
	heard     map[writer]time.Time          // when each rival last showed that it is running
	sent      map[uint64]backupfile.Note    // this leader's last note to each cluster
	writable  time.Time                     // since when this leader knows that the cluster accepts writes
	verified  map[backupfile.Name]bool      // doubtful files that are not known to be foreign
	unwritten []backupfile.Note             // marks that the destination has not accepted yet
	retryAt   time.Time                     // earliest time of the next note
}

func newRivals() rivals {
	return rivals{notes: map[backupfile.Note]time.Time{}, heard: map[writer]time.Time{}, sent: map[uint64]backupfile.Note{}, verified: map[backupfile.Name]bool{}}
}

// competes reports whether a history is among the competing histories.
func (r *rivals) competes(h backuptypes.History) bool {
	return len(r.competing) > 0 && h >= r.competing[0]
}

// expecting reports whether a note may arrive soon.
func (r *rivals) expecting(now time.Time) bool {
	for _, n := range r.sent {
		if now.Sub(n.Time).Abs() < rivalSilence {
			return true
		}
	}
	return false
}

// surveyRivals records what a listing of the whole destination says about other writers.
func (s *Service) surveyRivals(plan *backupplan.Plan, began time.Time) {
	r, own := &s.chain.rivals, plan.Cluster(s.o.Cluster)
	for _, n := range r.unwritten {
		plan.AddNote(n)
	}
	r.summaries, r.competing, r.greet = map[writer]backuptypes.HistorySummary{}, own.Competing(), nil
	for _, c := range plan.Clusters {
		for _, h := range c.Histories {
			r.summaries[writer{c.ID, h.ID}] = h.Summary()
		}
	}
	exists := map[backupfile.Note]bool{}
	for _, n := range plan.Notes {
		exists[n] = true
	}
	maps.DeleteFunc(r.notes, func(n backupfile.Note, seen time.Time) bool { return !exists[n] && seen.Before(began) })
	h := own.History(s.chain.history)
	if h == nil || len(h.Full()) == 0 {
		return
	}
	if r.competes(h.ID) || len(own.Histories) > 1 && len(h.Full()) == 1 {
		r.greet = append(r.greet, own.ID)
	}
	lineage := backupplan.Relate(plan, nil)
	self := lineage.Of(own.ID)
	for _, c := range self.Related {
		r.greet = append(r.greet, c.ID)
	}
	r.undecided = self.Undecided()
	s.surveyForeign(lineage, self)
}

// surveyForeign records and logs the backups of other deployments.
func (s *Service) surveyForeign(lineage backupplan.Lineage, own *backupplan.Relative) {
	var foreign []backuptypes.HistorySummary
	for _, c := range lineage {
		if own.Deployments != nil && c != own && !slices.Contains(own.Related, c) && c.Successor == nil && len(foreign) < maxReported {
			foreign = append(foreign, c.Files.Newest().Summary())
		}
	}
	if r := &s.chain.rivals; len(foreign) > len(r.foreign) {
		s.o.Log.Warn("the backup destination also holds the backups of another deployment, whose data this cluster does not have",
			"backups", backuptypes.Describe(foreign), "hint", "they are not deleted, and can be restored with their own recovery code (docs/cluster/restore-listed.md)")
	}
	s.chain.rivals.foreign = foreign
}

// doubtful returns the newest files of the chain's history that another writer may have added: the
// files beyond the chain, and the incremental backups that overlap.
func (c *chain) doubtful(h *backupplan.History) (files []*backupplan.File) {
	if h == nil {
		return nil
	}
	var next *backupplan.File // the following incremental backup
	for _, f := range slices.Backward(h.Files) {
		if f.Index <= c.base.Index || len(files) >= maxDoubtful {
			break
		}
		if f.Index > c.at.Index && (c.full == nil || f.Name != c.full.name) {
			files = append(files, f)
		} else if !f.Full() && next != nil && next.From < f.Index {
			files = append(files, next, f)
		}
		if !f.Full() {
			next = f
		}
	}
	return slices.DeleteFunc(files, func(f *backupplan.File) bool { return c.rivals.verified[f.Name] })
}

// unexplained reports whether a listing has files that the leader must examine before it continues.
func (s *Service) unexplained(plan *backupplan.Plan) bool {
	c, r, cluster := &s.chain, &s.chain.rivals, plan.Cluster(s.o.Cluster)
	if cluster != nil && (cluster.Newest().ID != c.history && !r.competes(c.history) || len(c.doubtful(cluster.History(c.history))) > 0) {
		return true
	}
	return r.listed && slices.ContainsFunc(plan.Notes, func(n backupfile.Note) bool {
		_, known := r.notes[n]
		return !known && n.Cluster == s.o.Cluster && n.To == n.Cluster && (!n.Presence() || n.History > c.history && !slices.Contains(r.competing, n.History))
	})
}

// diverges reports whether one of the files is known to hold entries that this cluster lacks.
func (s *Service) diverges(ctx context.Context, files []*backupplan.File) (bool, error) {
	for _, f := range files {
		if result, err := s.compare(ctx, f); err != nil || result == notInLog {
			return err == nil, err
		}
		s.chain.rivals.verified[f.Name] = true
	}
	return false, nil
}

// examine looks for foreign files in a listing of the whole destination. It marks a later history
// that has appeared under this leader. It reports whether a copy has written to the chain's own
// history, which the leader must then leave.
func (s *Service) examine(ctx context.Context, plan *backupplan.Plan, now time.Time) (mixed bool, err error) {
	c, r, cluster := &s.chain, &s.chain.rivals, plan.Cluster(s.o.Cluster)
	own := cluster.History(c.history)
	if own == nil || !s.unexplained(plan) {
		return false, nil
	}
	if err := s.catchUp(ctx); err != nil { // a deposed leader would take its successor for a copy
		return false, err
	}
	if later := cluster.Newest(); r.listed && later.ID > own.ID && !r.competes(own.ID) {
		foreign, err := s.diverges(ctx, append([]*backupplan.File{later.Last()}, later.Full()...))
		if err != nil {
			return false, err
		}
		if foreign {
			s.mark(plan, later, now)
		}
	}
	return s.diverges(ctx, c.doubtful(own))
}

// mark records that the chain's history competes with another history. The backups do not wait for
// the note; see announce.
func (s *Service) mark(plan *backupplan.Plan, other *backupplan.History, now time.Time) {
	n := s.newNote(s.o.Cluster, backupfile.NoteCompetes, now)
	n.Other = other.ID
	s.chain.rivals.unwritten, s.chain.rivals.notes[n] = append(s.chain.rivals.unwritten, n), now
	s.surveyRivals(plan, now)
	s.chain.rivals.heard[writer{s.o.Cluster, other.ID}] = now
	s.o.Log.Error("a copy of this cluster writes to the same backup destination; both keep their backups, and a restore must now choose one",
		"other", other.Summary().String(), "hint", "run `holdfast status`")
}

func (s *Service) newNote(to uint64, kind backupfile.NoteKind, now time.Time) backupfile.Note {
	return backupfile.Note{To: to, Time: now.UTC().Truncate(time.Millisecond), Cluster: s.o.Cluster, History: s.chain.history, Kind: kind}
}

func (s *Service) putNote(ctx context.Context, n backupfile.Note) error {
	c := &s.chain
	if err := c.store.Put(ctx, n.String(), strings.NewReader(backupfile.NoteText)); err != nil && !errors.Is(err, blobstore.ErrExists) {
		return fmt.Errorf("cannot write %s: %w", n, err)
	}
	c.rivals.notes[n] = s.o.Now()
	return nil
}

// hear records the notes of a listing. The notes must be sorted by name.
func (s *Service) hear(notes []backupfile.Note, now time.Time) {
	c, r := &s.chain, &s.chain.rivals
	for _, n := range notes {
		if _, known := r.notes[n]; known {
			continue
		}
		r.notes[n] = now
		superseded := func(o backupfile.Note) bool {
			return o.Kind == backupfile.NoteSupersedes && o.Cluster == s.o.Cluster && o.Time.After(n.Time)
		}
		from := writer{n.Cluster, n.History}
		switch {
		case n.To != s.o.Cluster || from == writer{s.o.Cluster, c.history}:
		case n.Kind == backupfile.NoteStopped:
			maps.DeleteFunc(r.heard, func(w writer, _ time.Time) bool { return w.cluster == n.Cluster })
		case r.listed:
			if _, ok := r.summaries[from]; !ok && r.heard[from].IsZero() {
				c.checks.all = time.Time{} // learn its hosts
			}
			r.heard[from] = now
		case n.Kind == backupfile.NoteRunning && now.Sub(n.Time).Abs() < rivalSilence && !slices.ContainsFunc(notes, superseded): // it answered the previous leader
			r.heard[from] = n.Time
		}
	}
}

// runningRivals returns the other writers that are running, sorted by cluster and history.
func (s *Service) runningRivals(now time.Time) (list []writer) {
	c, r := &s.chain, &s.chain.rivals
	for _, n := range r.unwritten { // it cannot answer a mark that it does not see
		r.heard[writer{n.Cluster, n.Other}] = now
	}
	maps.DeleteFunc(r.heard, func(_ writer, at time.Time) bool { return now.Sub(at).Abs() >= rivalSilence })
	for w := range r.heard {
		if w.cluster == s.o.Cluster && w.history != c.history && r.competes(w.history) || w.cluster != s.o.Cluster && s.o.Core.AppliedReadOnly() == nil {
			list = append(list, w)
		}
	}
	slices.SortFunc(list, func(a, b writer) int {
		return cmp.Or(cmp.Compare(a.cluster, b.cluster), cmp.Compare(a.history, b.history))
	})
	return list
}

// announce writes the notes that are due. A failure does not interrupt the backups.
func (s *Service) announce(ctx context.Context, now time.Time) {
	c, r := &s.chain, &s.chain.rivals
	if s.o.Core.AppliedReadOnly() != nil {
		r.writable = time.Time{}
	} else if r.writable.IsZero() {
		r.writable = now
	}
	if !r.listed || waiting(now, r.retryAt, retryAfter) {
		return
	}
	due := slices.Clone(r.unwritten)
	if c.base.Index != 0 {
		for to, kind := range s.dueNotes(now) {
			due = append(due, s.newNote(to, kind, now))
		}
	}
	for _, n := range due {
		if err := s.putNote(ctx, n); err != nil {
			if r.retryAt.IsZero() {
				s.o.Log.Warn("cannot inform the other clusters at the backup destination; retrying", "error", err)
			}
			r.retryAt = now.Add(retryAfter)
			return
		}
		if !n.Presence() {
			r.unwritten = r.unwritten[1:]
			c.checks.cancelListing() // it may lack the mark
			continue
		}
		r.sent[n.To] = n
		s.removeReplaced(ctx, n)
	}
	r.retryAt = time.Time{}
}

// dueNotes returns the kind of the note that is due for each cluster.
func (s *Service) dueNotes(now time.Time) map[uint64]backupfile.NoteKind {
	r, due := &s.chain.rivals, map[uint64]backupfile.NoteKind{}
	for _, to := range r.greet {
		last := r.sent[to]
		if (last.History != s.chain.history || last.Kind == backupfile.NoteStopped) && (to == s.o.Cluster || !r.writable.IsZero() && now.Sub(r.writable).Abs() >= fenceWait) {
			due[to] = backupfile.NoteStarted
		}
	}
	for _, w := range s.runningRivals(now) {
		if last := r.sent[w.cluster]; last.Kind != backupfile.NoteRunning || now.Sub(last.Time).Abs() >= answerEvery {
			due[w.cluster] = backupfile.NoteRunning
		}
	}
	for to, last := range r.sent {
		if to != s.o.Cluster && r.writable.IsZero() && last.Kind != backupfile.NoteStopped {
			due[to] = backupfile.NoteStopped
		}
	}
	return due
}

// removeReplaced deletes the notes that n replaces. A note that remains does no harm.
func (s *Service) removeReplaced(ctx context.Context, n backupfile.Note) {
	for old := range s.chain.rivals.notes {
		if old != n && old.Presence() && old.To == n.To && old.Cluster == n.Cluster && old.History == n.History {
			if s.chain.store.Remove(ctx, old.String()) != nil {
				return
			}
			delete(s.chain.rivals.notes, old)
		}
	}
}

// supersede ends the competition that an admin has decided, once the new history can be restored.
func (s *Service) supersede(ctx context.Context, plan *backupplan.Plan, now time.Time) error {
	c := &s.chain
	own := plan.Cluster(s.o.Cluster)
	if own == nil || c.schedule.Supersedes == 0 || c.history <= c.schedule.Supersedes || c.base.Index == 0 || len(c.rivals.unwritten) > 0 ||
		slices.Min(append(own.Competing(), own.Histories[0].ID)) > c.schedule.Supersedes {
		return nil
	}
	if slices.ContainsFunc(plan.Notes, func(n backupfile.Note) bool {
		return n.Kind == backupfile.NoteSupersedes && n.Cluster == s.o.Cluster && n.History > c.schedule.Supersedes
	}) {
		return nil
	}
	n := s.newNote(s.o.Cluster, backupfile.NoteSupersedes, s.o.Now())
	err := s.putNote(ctx, n)
	if err == nil {
		plan.AddNote(n)
		s.surveyRivals(plan, now)
	}
	return err
}

// reportRivals publishes the other writers in the progress.
func (s *Service) reportRivals(now time.Time) {
	c, r := &s.chain, &s.chain.rivals
	running := s.runningRivals(now)
	others := slices.Clone(running)
	for _, h := range slices.Backward(r.competing) {
		if w := (writer{s.o.Cluster, h}); h != c.history && !slices.Contains(others, w) {
			others = append(others, w)
		}
	}
	var list []backuptypes.Rival
	for i, w := range others[:min(len(others), maxReported)] {
		summary := r.summaries[w]
		summary.Cluster, summary.History = fmt.Sprintf("%016x", w.cluster), w.history
		if i < len(running) {
			summary.Until = time.Time{} // outdated
		}
		list = append(list, backuptypes.Rival{HistorySummary: summary, Running: i < len(running)})
	}
	s.updateProgress(func(p *backuptypes.Progress) { p.Rivals, p.Foreign, p.Undecided = list, r.foreign, r.undecided })
}
