package backupplan

import (
	"cmp"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// History is a set of files that belong to the same log. Files from different histories are never
// combined, even if their indexes line up.
type History struct {
	ID backuptypes.History
	// Files is never empty. It is sorted by index, with a full backup after the incremental backup
	// that ends at the same index.
	Files []*File

	logs []*File // the incremental backups, by From
}

func (h *History) sort() {
	slices.SortFunc(h.Files, func(a, b *File) int {
		return cmp.Or(cmp.Compare(a.Index, b.Index), cmp.Compare(a.Kind, b.Kind), a.Time.Compare(b.Time))
	})
	h.logs = slices.DeleteFunc(slices.Clone(h.Files), (*File).Full)
	slices.SortStableFunc(h.logs, func(a, b *File) int { return cmp.Compare(a.From, b.From) })
}

// Last returns the file with the newest entry. The returned file may be unusable.
func (h *History) Last() *File { return h.Files[len(h.Files)-1] }

// File returns a file by its name, or nil if there is none. h may be nil.
func (h *History) File(name backupfile.Name) *File {
	if h == nil {
		return nil
	}
	if i := slices.IndexFunc(h.Files, func(f *File) bool { return f.Name == name }); i >= 0 {
		return h.Files[i]
	}
	return nil
}

// Until returns the latest time of any file.
func (h *History) Until() time.Time {
	return slices.MaxFunc(h.Files, func(a, b *File) int { return a.Time.Compare(b.Time) }).Time
}

// endTime returns the latest time at which the log is known to have ended at index. Only files that
// end at index are considered, because an earlier file with a later time was written by a clock
// that ran ahead. The lists must be sorted by index and must not extend past index.
func endTime(index uint64, lists ...[]*File) (t time.Time) {
	for _, files := range lists {
		for _, f := range slices.Backward(files) {
			if f.Index != index {
				break
			}
			if f.Time.After(t) {
				t = f.Time
			}
		}
	}
	return t
}

// Full returns the usable full backups, oldest first.
func (h *History) Full() (full []*File) {
	for _, f := range h.Files {
		if f.Full() && f.Problem == nil {
			full = append(full, f)
		}
	}
	return full
}

// Chain returns the usable incremental backups that continue the log after an index, up to the
// first gap. Consecutive files may overlap, because two leaders may copy the same entries.
func (h *History) Chain(after uint64) []*File {
	chain, _ := follow(h.logs, after)
	return chain
}

// follow implements Chain for logs, which must be sorted by From. It also returns the files after
// the gap.
func follow(logs []*File, at uint64) (chain, rest []*File) {
	for {
		var best *File
		for ; len(logs) > 0 && logs[0].From <= at; logs = logs[1:] {
			if f := logs[0]; f.Problem == nil && f.Index > at && (best == nil || f.Index > best.Index) {
				best = f
			}
		}
		if best == nil {
			return chain, logs
		}
		chain, at = append(chain, best), best.Index
	}
}

// Span is an unbroken part of a history. Every point in time from its first full backup to Until
// can be restored.
type Span struct {
	Full  []*File // oldest first; never empty
	Chain []*File // the incremental backups after the first full backup
	End   *File   // the file with the newest entry
	Until time.Time
}

// Spans returns the unbroken parts of h, oldest first.
func (h *History) Spans() (spans []Span) {
	logs := h.logs
	for full := h.Full(); len(full) > 0; {
		s := Span{End: full[0]}
		if s.Chain, logs = follow(logs, full[0].Index); len(s.Chain) > 0 {
			s.End = s.Chain[len(s.Chain)-1]
		}
		for ; len(full) > 0 && full[0].Index <= s.End.Index; full = full[1:] {
			if s.Full = append(s.Full, full[0]); full[0].Index == s.End.Index {
				s.End = full[0]
			}
		}
		s.Until = endTime(s.End.Index, s.Full, s.Chain)
		spans = append(spans, s)
	}
	return spans
}

// SpanAt returns the span that contains an index.
func (h *History) SpanAt(index uint64) (Span, bool) {
	for _, s := range h.Spans() {
		if s.Full[0].Index <= index && index <= s.End.Index {
			return s, true
		}
	}
	return Span{}, false
}

// Gaps returns the parts of h between its spans and after the last span. The period before the
// first span is not a gap, because retention deletes the oldest files.
func (h *History) Gaps() (gaps []backuptypes.Gap) {
	spans := h.Spans()
	if len(spans) == 0 {
		first := h.Files[0]
		return []backuptypes.Gap{{From: first.Time, Until: h.Until(), FromIndex: cmp.Or(first.From, first.Index), UntilIndex: h.Last().Index}}
	}
	for i, s := range spans {
		if i+1 < len(spans) {
			next := spans[i+1].Full[0]
			gaps = append(gaps, backuptypes.Gap{From: s.Until, Until: next.Time, FromIndex: s.End.Index, UntilIndex: next.Index})
		} else if last := h.Last(); last.Index > s.End.Index {
			gaps = append(gaps, backuptypes.Gap{From: s.Until, Until: last.Time, FromIndex: s.End.Index, UntilIndex: last.Index})
		}
	}
	return gaps
}

// Withheld returns the first file that matches and that the destination has not delivered, or nil.
// Such a file is unusable for now, but is not known to be missing or corrupt. h may be nil.
func (h *History) Withheld(match func(*File) bool) *File {
	if h == nil {
		return nil
	}
	if i := slices.IndexFunc(h.Files, func(f *File) bool { return f.Problem != nil && blobstore.Withheld(f.Problem) && match(f) }); i >= 0 {
		return h.Files[i]
	}
	return nil
}
