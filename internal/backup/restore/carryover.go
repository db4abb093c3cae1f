package restore

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// readLater passes all data after the restore point to l.Carryover: the rest of the restored history
// after the given index, the histories that follow it, and the newest manual backup if it is later
// than those. Periods that cannot be read are added to l.Unreadable.
func (s *Source) readLater(ctx context.Context, l *Loaded, after uint64) error {
	keys := s.o.Keys
	keys.Successors = true // `holdfast rotate backup` may have rotated the signing key since
	clusters := []uint64{s.cluster.ID}
	for i, h := range append([]*backupplan.History{s.history}, s.plan.After(s.cluster, s.history)...) {
		if id := h.Last().Cluster; !slices.Contains(clusters, id) {
			clusters = append(clusters, id)
			s.o.Note(fmt.Sprintf("also reading the backups of cluster %016x, which was created from this cluster, to carry over later keys and revocations", id))
		}
		w := laterWalk{s: s, l: l, keys: keys, at: after, first: len(l.Unreadable)}
		if i > 0 {
			l.Carryover.nextHistory()
			w.at, w.fresh = 0, true
		}
		if err := w.run(ctx, h); err != nil {
			return err
		}
	}
	if err := s.readLaterManual(ctx, l, clusters, keys); err != nil {
		return err
	}
	for _, c := range s.plan.Clusters {
		// Only the header of a full backup shows whether a cluster continues the restored cluster.
		identified := slices.ContainsFunc(c.Histories, func(h *backupplan.History) bool { return len(h.Full()) > 0 })
		if f := c.Newest().Withheld((*backupplan.File).Full); f != nil && !identified && c.Newest().Until().After(l.Moment()) {
			l.Unreadable = append(l.Unreadable, Interval{From: l.Moment(), Until: c.Newest().Until(), Cause: fileError(f, "")})
		}
	}
	return nil
}

// addUnreadable records that the backups between the newest file read and until are unreadable.
func (l *Loaded) addUnreadable(until time.Time, cause error) {
	l.Unreadable = append(l.Unreadable, Interval{From: l.Known, Until: until, Cause: cause})
}

// readLaterManual reads the newest manual backup of the given clusters, if it is newer than all
// readable scheduled backups.
func (s *Source) readLaterManual(ctx context.Context, l *Loaded, clusters []uint64, keys backupfile.Keys) error {
	manual, unusable, err := s.plan.Manual(ctx, s.store)
	if err != nil {
		return err
	}
	for _, f := range slices.Backward(manual) {
		if !f.Time.After(l.Known) || !slices.ContainsFunc(clusters, func(id uint64) bool { return fmt.Sprintf("%016x", id) == f.Cluster }) {
			continue
		}
		l.Carryover.nextHistory() // the name of a manual backup does not identify its history
		file, fileErr := s.store.Open(ctx, f.File)
		if fileErr == nil {
			fileErr, err = s.readFull(ctx, file, keys, l.addState)
		}
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		if fileErr != nil && backupplan.Unavailable(ctx, fileErr) {
			return fmt.Errorf("%q: %w", f.File, fileErr)
		}
		if fileErr == nil {
			l.Known = f.Time
			break
		}
		l.addUnreadable(f.Time, fmt.Errorf("%q: %w", f.File, fileErr))
	}
	for _, f := range unusable {
		switch taken := cmp.Or(f.Header.Time, f.Modified); {
		case !taken.After(l.Known):
		case blobstore.Withheld(f.Problem) && f.LooksLikeBackup() || slices.Contains(clusters, f.Header.Cluster):
			l.addUnreadable(taken, fmt.Errorf("%q: %w", f.Name, f.Problem))
		case f.Header.Cluster == 0:
			s.o.Note(fmt.Sprintf("if %q is a later backup of this cluster, its keys and revocations are NOT carried over: %s", f.Name, backupplan.Reason(f.Problem)))
		}
	}
	return nil
}

// addState passes a later full backup to l.Carryover.
func (l *Loaded) addState(r *backupfile.Reader) error {
	return l.withSecrets(r.Secrets, func() error { return l.Carryover.addState(r) })
}

// laterWalk reads the files of one history after the restore point. Incremental backups are
// preferred. A full backup is read only if some log entries are unreadable.
type laterWalk struct {
	s    *Source
	l    *Loaded
	keys backupfile.Keys

	at         uint64             // the newest entry that was read
	full       []*backupplan.File // full backups that the walk has not reached yet
	first      int                // index of this history's first interval in l.Unreadable
	fresh      bool               // no file of this history has been read yet
	incomplete bool               // entries were skipped since the last full backup that was read
	cause      error              // why the files after at are unreadable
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
	if i.Time.After(w.l.Known) {
		w.l.Known = i.Time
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

// skipped records that the entries between the newest file read and until are missing.
func (w *laterWalk) skipped(until time.Time) {
	w.l.addUnreadable(until, w.cause)
	w.incomplete = true
}
