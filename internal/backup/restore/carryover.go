package restore

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/store/state"
)

// readLater passes all data after the restore point to l.Carryover: the rest of the restored history
// after the given position, the histories that follow it, and each cluster's newest manual backup if it
// is later than those. Periods that cannot be read are added to l.Unreadable. A listing predicts
// which of them prevent the restore, so a change here may need one in package backupplan.
func (s *Source) readLater(ctx context.Context, l *Loaded, after state.Position) error {
	l.Carryover.reached(after)
	keys := s.o.Keys
	keys.Successors = true // `holdfast rotate backup` may have rotated the signing key since
	for _, c := range slices.Concat([]*backupplan.Relative{s.cluster}, s.cluster.Later) {
		first := len(l.Unreadable)
		if c != s.cluster {
			s.o.Note(fmt.Sprintf("also reading the backups of cluster %016x, which is related to this cluster, but only to carry over keys and revocations", c.ID))
		}
		var copyEnds []time.Time
		competing := c.Files.Competing()
		for _, h := range s.cluster.LaterHistories(s.history, c) {
			w := laterWalk{s: s, l: l, keys: keys, cluster: c.ID, at: after.Index, first: len(l.Unreadable)}
			if h != s.history {
				l.Carryover.nextHistory()
				w.at, w.fresh = 0, true
				if slices.Contains(competing, h.ID) {
					copyEnds = append(copyEnds, h.Until())
				}
			}
			if err := w.run(ctx, h); err != nil {
				return err
			}
		}
		until := l.coveredUntil(c.ID) // not l.Known, because clusters can run at the same time
		later := slices.DeleteFunc(slices.Clone(s.manual), func(f backupplan.ManualFile) bool { return f.Header.Cluster != c.ID || !f.Header.Time.After(until) })
		if err := s.readNewest(ctx, l, later, keys, until); err != nil {
			return err
		}
		superseded := c != s.cluster && c.SupersededBy != nil
		for i := first; i < len(l.Unreadable); i++ {
			l.Unreadable[i].Cluster, l.Unreadable[i].Superseded = c.ID, superseded
		}
		if last := &l.coverage[len(l.coverage)-1]; last.cluster == c.ID {
			last.superseded, last.copyEnds = superseded, copyEnds
		}
	}
	s.reportUnread(l)
	return nil
}

// reportUnread names the clusters that may have revocations, but of which no file was read. The
// headers of a successor can be unreadable or too many key rotations ahead, so any unknown cluster
// with later files counts.
func (s *Source) reportUnread(l *Loaded) {
	for _, f := range s.manual {
		switch {
		case f.Header.Cluster != 0, !f.Modified.After(l.Known):
		case blobstore.Withheld(f.Problem) && f.LooksLikeBackup():
			l.addUnreadable(l.Known, f.Modified, fmt.Errorf("%q: %w", f.Name, f.Problem))
		default:
			s.o.Note(fmt.Sprintf("if %q is a later backup of this cluster, its keys and revocations are NOT carried over: %s", f.Name, backupplan.Reason(f.Problem)))
		}
	}
	var untried []uint64 // the report has another cause for each cluster that the restore has tried to read
	for _, c := range s.lineage {
		related, later := slices.Contains(s.cluster.Related, c), c.Seen.After(l.Moment())
		if l.opened(c.ID) || c.AbandonedBy != nil || c.Identified() && !slices.Contains(s.cluster.Doubtful, c) && (related || !later) {
			continue
		}
		if !c.Identified() && later {
			if f := c.Files.Newest().Withheld((*backupplan.File).Full); f != nil {
				l.Unreadable = append(l.Unreadable, Interval{From: l.Moment(), Until: c.Seen, Cause: fileError(f, ""), Cluster: c.ID})
				continue
			}
		}
		if l.Unread = append(l.Unread, c.ID); !slices.Contains(s.cluster.Later, c) {
			untried = append(untried, c.ID)
		}
		// The coverage of a replaced cluster already shows whether its last successor was read.
		l.lacksSuccessor = l.lacksSuccessor || related && s.cluster.Precedes(c) && c.SupersededBy == nil && !l.coverage[0].replaced
	}
	if slices.Sort(l.Unread); len(untried) > 0 {
		s.o.Note(fmt.Sprintf("the backups of the clusters %016x were not read, because their headers do not show that they continue the restored state. "+
			"If they have served this cluster's clients after a failover or restore, repeat their revocations", untried))
	}
}

// addUnreadable records that the backups between from and until are unreadable.
func (l *Loaded) addUnreadable(from, until time.Time, cause error) {
	if from.After(until) { // another history has later files
		from = earliest(l.Moment(), until)
	}
	l.Unreadable = append(l.Unreadable, Interval{From: from, Until: until, Cause: cause})
}

// readNewest reads the last of the manual backups that is readable. Their cluster's other backups
// end at from, which is zero if none was read.
func (s *Source) readNewest(ctx context.Context, l *Loaded, manual []backupplan.ManualFile, keys backupfile.Keys, from time.Time) error {
	skip := func(f backupplan.ManualFile, cause error) {
		if f.Header.Time.After(l.Moment()) {
			l.addUnreadable(from, f.Header.Time, fmt.Errorf("%q: %w", f.Name, cause))
		} else { // the restored cluster has outlived this relative, whose recovery code may be discarded
			s.o.Note(fmt.Sprintf("the keys and revocations in %q are NOT carried over: %s", f.Name, backupplan.Reason(cause)))
		}
	}
	for _, f := range slices.Backward(manual) {
		if f.Problem != nil {
			skip(f, f.Problem)
			continue
		}
		l.Carryover.nextHistory() // the name of a manual backup does not identify its history
		var err error
		file, fileErr := s.store.Open(ctx, f.Name)
		if fileErr == nil {
			fileErr, err = s.readFull(ctx, file, keys, l.addState)
		}
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if fileErr != nil && backupplan.Unavailable(ctx, fileErr) {
			return fmt.Errorf("%q: %w", f.Name, fileErr)
		}
		if fileErr == nil {
			l.record(f.Header)
			l.Carryover.reached(positionOf(f.Header))
			break
		}
		skip(f, fileErr)
	}
	return nil
}

// addState passes a later full backup to l.Carryover.
func (l *Loaded) addState(r *backupfile.Reader) error {
	if l.Carryover == nil {
		_, err := io.Copy(io.Discard, r)
		return err
	}
	return l.withSecrets(r.Secrets, func() error { return l.Carryover.addState(r) })
}

// laterWalk reads the files of one history after the restore point. Incremental backups are
// preferred. A full backup is read only if some log entries are unreadable.
type laterWalk struct {
	s       *Source
	l       *Loaded
	keys    backupfile.Keys
	cluster uint64

	at         uint64             // the newest entry that was read
	full       []*backupplan.File // full backups that the walk has not reached yet
	first      int                // index of this history's first interval in l.Unreadable
	fresh      bool               // no file of this history has been read yet
	incomplete bool               // entries were skipped since the last full backup that was read
	cause      error              // why the files after at are unreadable
	unread     []*backupplan.File // the unreadable files after at
}

func (w *laterWalk) run(ctx context.Context, h *backupplan.History) error {
	var logs []*backupplan.File
	for _, f := range h.Files {
		switch {
		case f.Index <= w.at:
		case f.Full():
			w.full = append(w.full, f)
		default:
			logs = append(logs, f)
		}
	}
	for f, in := range w.s.increments(ctx, logs, w.keys) {
		if in.err != nil {
			if err := recordProblem(ctx, f, in.err); err != nil {
				return err
			}
			w.failed(f)
			continue
		}
		if err := w.catchUp(ctx, f.From, f.Index-1); err != nil {
			return err
		}
		if f.From > w.at {
			w.skipped(f.Time)
		}
		if err := w.add(in); err != nil {
			return err
		}
	}
	last := h.Last()
	if err := w.catchUp(ctx, last.Index, last.Index); err != nil {
		return err
	}
	if last.Index > w.at {
		w.skipped(last.Time)
	}
	return nil
}

func (w *laterWalk) add(in increment) error {
	if _, err := w.l.AddSecrets(in.secrets); err != nil {
		return err
	}
	for _, e := range in.entries {
		if err := w.l.Carryover.addEntry(e); err != nil {
			w.cause = err
			w.skipped(in.info.Time)
			break
		}
	}
	w.reached(in.info)
	return nil
}

func (w *laterWalk) reached(i backupfile.Info) {
	w.at, w.fresh, w.cause = max(w.at, i.Index), false, nil

	// A full backup is read after the incremental backups that failed, and may precede some of them.
	unread := w.unread
	w.unread = nil
	for _, f := range unread {
		if f.Index > w.at {
			w.failed(f)
		}
	}

	w.l.record(i)
	if i.Index == w.at {
		w.l.Carryover.reached(positionOf(i))
	}
}

// catchUp advances past the full backups up to index limit. If any entries up to index need are
// missing, it reads the newest readable backup among them.
func (w *laterWalk) catchUp(ctx context.Context, need, limit uint64) error {
	n := 0
	for n < len(w.full) && w.full[n].Index <= limit {
		n++
	}
	passed := w.full[:n]
	w.full = w.full[n:]
	if !w.incomplete && w.at >= need {
		return nil
	}
	for _, f := range slices.Backward(passed) {
		if f.Index < w.at || f.Index == w.at && !w.incomplete {
			break
		}
		var info backupfile.Info
		if f.Problem == nil {
			err := w.s.readScheduled(ctx, f, w.keys, func(r *backupfile.Reader) error {
				info = r.Info
				return w.l.addState(r)
			})
			if err != nil {
				return err
			}
		}
		if f.Problem != nil {
			w.failed(f)
			if n := len(w.l.Unreadable); w.incomplete { // f would have covered that interval
				w.l.Unreadable[n-1].Cause = mainCause(w.l.Unreadable[n-1].Cause, w.cause)
			}
			continue
		}
		if f.Index > w.at && (!w.fresh || w.cause != nil) {
			w.skipped(f.Time)
		}
		for i := w.first; i < len(w.l.Unreadable); i++ {
			w.l.Unreadable[i].Covered = true
		}
		w.incomplete = false
		w.reached(info)
		break
	}
	return nil
}

// failed records why f is unreadable.
func (w *laterWalk) failed(f *backupplan.File) {
	w.unread = append(w.unread, f)
	if w.cause == nil {
		w.cause = fileError(f, "")
	} else {
		w.cause = mainCause(w.cause, fileError(f, ""))
	}
}

// mainCause selects the cause that is reported for several unreadable files. A cause that an admin
// can correct takes precedence.
func mainCause(first, next error) error {
	switch {
	case blobstore.Withheld(first):
	case blobstore.Withheld(next), backupfile.NeedsOtherKey(next) && !backupfile.NeedsOtherKey(first):
		return next
	}
	return first
}

// skipped records that the entries between this cluster's newest file read and until are missing.
// If no file was read, the gap begins when the cluster was created, which retention can hide.
func (w *laterWalk) skipped(until time.Time) {
	w.l.addUnreadable(w.l.coveredUntil(w.cluster), until, w.cause)
	w.incomplete = true
}
