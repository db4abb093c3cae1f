package restore

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
)

// This file checks whether the backups reach the requested point in time, and builds the error if
// they do not.

// ErrGap means that later files exist but cannot be applied, because earlier files are missing.
var ErrGap = fault.New(fault.Conflict, "the backups have a gap")

// GiveUpWithheld tells an admin how to restore without a file that the destination does not deliver.
const GiveUpWithheld = "Only if the file can never be read again, give up its contents: copy the other files to a new directory, and restore from there"

// checkPlan fails early, before any content is read, if the plan shows that the restore cannot
// succeed.
func (s *Source) checkPlan() error {
	t := s.o.target()
	base := s.history.Base(t)
	if base == nil {
		return s.noBase()
	}
	if span, _ := s.history.SpanAt(base.Index); t.Latest() && span.End.Index < s.history.Last().Index && !s.mayStopAfter(span) {
		return s.gapAfter(span)
	}
	if n := len(s.cluster.Files.Histories); n > 1 {
		s.o.Note(fmt.Sprintf("using history %s, one of this cluster's %d histories%s; run `holdfast backup list FROM` to list them, and pass --history to select another", s.history.ID, n, s.history.Summary().By()))
	}
	return nil
}

// noBase returns an error that explains why there is no full backup for the target.
func (s *Source) noBase() error {
	h, t := s.history, s.o.target()
	other := ""
	if len(s.cluster.Files.Histories) > 1 {
		other = ". Run `holdfast backup list FROM` to see the other histories of this cluster, and pass --history to select one"
	} else if len(s.lineage) > 1 {
		other = ". For a time before a restore or a failover, pass a --history that `holdfast backup list FROM` shows"
	}
	for _, f := range slices.Backward(h.Files) {
		if f.Full() && f.Problem != nil && (t.Time.IsZero() || !f.Time.After(t.Time)) {
			return fileError(f, other)
		}
	}
	switch full := h.Full(); {
	case len(full) == 0:
		return ErrGap.WithHint("history %s has incremental backups until %s, but its full backup is missing%s", h.ID, backupplan.Moment(h.Until()), other)
	case t.Revision != 0:
		return ErrNothing.WithHint("the oldest backup is at revision %d%s", full[0].Header.Revision, other)
	default:
		return ErrNothing.WithHint("the oldest backup was taken at %s%s", backupplan.Moment(full[0].Time), other)
	}
}

// fileError returns the file's Problem, prefixed with the file name and with more appended to its
// hint.
func fileError(f *backupplan.File, more string) error {
	err := fmt.Errorf("%s: %w", f, f.Problem)
	cause := fault.From(f.Problem)
	hint := cmp.Or(cause.Hint, "the file cannot be used")
	if blobstore.Withheld(f.Problem) && !f.Archived() {
		hint = strings.TrimPrefix(cause.Hint+". ", ". ") + "The destination lists this file but did not deliver it; check the destination and the permissions, and try again"
	}
	return fault.Advise(err, cause.WithHint("%s%s", hint, more))
}

// withheldAfter returns a file that could continue span, but that the destination has not
// delivered.
func (s *Source) withheldAfter(span backupplan.Span) *backupplan.File {
	return s.history.Withheld(func(f *backupplan.File) bool {
		if f.Full() {
			return f.Index > span.End.Index && s.o.target().Latest()
		}
		return f.Index > span.End.Index && f.From <= span.End.Index
	})
}

// mayStopAfter reports whether the restore may end at the gap after span. StopAtGap never gives up
// the writes behind a file that may be intact.
func (s *Source) mayStopAfter(span backupplan.Span) bool {
	return s.o.StopAtGap && s.withheldAfter(span) == nil
}

// gapAfter returns the error for a restore that would stop at the gap after span. The hint lists
// the available options.
func (s *Source) gapAfter(span backupplan.Span) error {
	h := s.history
	if f := s.withheldAfter(span); f != nil {
		return fileError(f, ". "+GiveUpWithheld)
	}
	choices := fmt.Sprintf(". The backups are contiguous until %s, but later files extend to %s", backupplan.Moment(span.Until), backupplan.Moment(h.Until()))
	next := h.Files[slices.IndexFunc(h.Files, func(f *backupplan.File) bool { return f.Index > span.End.Index })]
	if s.o.Otherwise != "" {
		return gapError(span, next, choices+"; "+s.o.Otherwise)
	}
	if backupfile.NeedsOtherKey(next.Problem) {
		choices += "\n  - only if that code is lost, "
	} else {
		choices += "\n  - restore the original files\n  - or "
	}
	choices += "add --stop-at-gap to recover the state before the gap (without the revocations in files that cannot be read or decrypted)"
	if spans := h.Spans(); spans[len(spans)-1].End.Index > span.End.Index && !backupfile.NeedsOtherKey(next.Problem) {
		later := spans[slices.IndexFunc(spans, func(x backupplan.Span) bool { return x.End.Index > span.End.Index })]
		choices += fmt.Sprintf("\n  - or restore the first state after it with --at %s", backupplan.Moment(later.Full[0].Time))
	}
	return gapError(span, next, choices)
}

// gapError names the reason why the file next does not continue span.
func gapError(span backupplan.Span, next *backupplan.File, choices string) error {
	if next.Problem != nil && (next.Full() || next.From <= span.End.Index) {
		return fileError(next, choices)
	}
	return ErrGap.WithHint("files are missing between %s and %s%s", span.End, next, choices)
}

// checkReached returns an error unless the replay has reached the target.
func (s *Source) checkReached(p *player) error {
	l, t := p.l, s.o.target()
	var span backupplan.Span
	if s.history != nil {
		span, _ = s.history.SpanAt(p.at.Index)
	}
	reached := p.past
	switch {
	case s.history == nil:
		reached = true
	case t.Latest():
		reached = p.at.Index >= s.history.Last().Index
	case t.Revision != 0:
		reached = l.Revision >= t.Revision
	default:
		reached = reached || !latest(span.Until, l.Known).Before(t.Time) // they differ if the clock was turned back
	}
	gap := !reached && p.at.Index < s.history.Last().Index
	switch {
	case gap && !s.mayStopAfter(span):
		return s.gapAfter(span)
	case l.RevisionUnknown && l.Revision < max(s.o.MinRevision, t.Revision):
		return fault.New(fault.Unsupported, "the final revision cannot be determined without restoring the backup").
			WithHint("the backup files record no revision after %d: restore the backup into a temporary directory instead", l.Revision)
	case gap:
		s.o.Note(fmt.Sprintf("stopping at a gap: the writes after %s are not restored, although later files reach %s",
			backupplan.Moment(span.Until), backupplan.Moment(s.history.Until())))
	case !reached && t.Revision != 0:
		return ErrNothing.WithHint("the backups end at revision %d", l.Revision)
	case !reached && s.o.Otherwise != "":
		return ErrNothing.WithHint("the backups end at %s; %s", backupplan.Moment(span.Until), s.o.Otherwise)
	case !reached:
		return ErrNothing.WithHint("the backups end at %s. An idle cluster writes no backup files, so this may be the latest state; to restore that state, %s",
			backupplan.Moment(span.Until), s.latestStateHint())
	}
	if l.Revision < s.o.MinRevision {
		return ErrNothing.WithHint("the backups end at revision %d, but --min-revision requires %d", l.Revision, s.o.MinRevision)
	}
	s.noteClockChange(p)
	return nil
}

// noteClockChange warns if the requested time occurs again after the restored state. The files do
// not indicate whether the clock was fast before the restore point or slow after the restore point.
func (s *Source) noteClockChange(p *player) {
	if s.o.Time.IsZero() || !p.past {
		return
	}
	before := s.o.Time.Add(-time.Minute) // the clocks of two leaders may differ a little
	for _, f := range slices.Backward(s.history.Files) {
		if f.Index > p.at.Index && f.Time.Before(before) {
			s.o.Note(fmt.Sprintf("WARNING: the cluster's clock was turned back, so that time occurred twice. Using the first occurrence, "+
				"without the writes in later files such as %s. To select an exact state, pass a revision to --at", f))
			return
		}
	}
}

func (s *Source) latestStateHint() string {
	if s.history == s.cluster.Files.Newest() && s.cluster.Files.Contested(s.history) == nil {
		return "omit --at"
	}
	return "replace --at with --history " + s.history.ID.String()
}
