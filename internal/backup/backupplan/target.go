package backupplan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Target selects the state to restore. The zero value selects the newest state of the cluster in
// use, if the files show which cluster that is.
type Target struct {
	Cluster  uint64
	History  *backuptypes.History
	Time     time.Time
	Revision int64 // etcd revision
	// Rehearsal is set for a verification or a drill, for which a probable successor is good enough.
	Rehearsal bool
}

// Latest reports whether t asks for the newest state instead of a point in time.
func (t Target) Latest() bool { return t.Time.IsZero() && t.Revision == 0 }

// Includes reports whether the full backup f is known to be no later than t.
func (t Target) Includes(f *File) bool {
	return (t.Time.IsZero() || !f.Time.After(t.Time)) && (t.Revision == 0 || f.Header != nil && f.Header.Revision <= t.Revision)
}

// ErrNothing means that the destination has no backup of the target.
var ErrNothing = fault.New(fault.NotFound, "no matching backup was found")

var (
	errSeveralClusters  = fault.New(fault.Invalid, "the destination contains backups of several clusters")
	errSeveralHistories = fault.New(fault.Invalid, "several histories of the cluster match")
	errCompeting        = fault.New(fault.Invalid, "copies of the cluster have written competing backups")
)

// clockSkew is the tolerated difference between the clocks of two leaders.
const clockSkew = time.Minute

// Select returns the cluster and the history that contain the target. It returns an error if the
// target is ambiguous. At least one cluster of l must have scheduled backups.
func (l Lineage) Select(t Target, now time.Time) (*Relative, *History, error) {
	l = filter(l, func(c *Relative) bool { return c.Files != nil })
	r := l.Of(t.Cluster)
	if t.Cluster == 0 {
		r = l.choose(t, now)
	}
	switch {
	case r == nil && t.Cluster == 0:
		return nil, nil, errSeveralClusters.WithHint("choose one with --cluster:%s", l.describe())
	case r == nil:
		return nil, nil, ErrNothing.WithHint("the destination contains backups of these clusters:%s", l.describe())
	}
	h, err := r.Files.selectHistory(t, now)
	return r, h, err
}

// choose returns the cluster that t means although it names none, or nil if only an admin can tell.
func (l Lineage) choose(t Target, now time.Time) *Relative {
	inUse := filter(l, func(c *Relative) bool {
		// A choice that a fast clock has dated would also supersede later clusters.
		superseded := c.SupersededBy != nil && c.SupersededBy.chosen.Time.Before(now.Add(clockSkew))
		return len(l) == 1 || c.AbandonedBy == nil && !superseded
	})
	if t.History != nil { // the files of earlier releases have the same history ID in all clusters
		if owners := filter(l, func(c *Relative) bool { return c.Files.History(*t.History) != nil }); len(owners) == 1 {
			return owners[0]
		}
	}
	last := lastOf(inUse, func(c *Relative) bool { return len(inUse) == 1 || t.History == nil && c.Successor == nil })
	if last == nil || slices.ContainsFunc(inUse, func(c *Relative) bool { return c != last && c.Successor != last }) {
		return nil
	}
	covers := func(c *Relative) bool {
		return (c == last || c.Successor == last) && c.AbandonedBy == nil && c.Files.covers(t)
	}
	if covering := filter(l, covers); len(covering) > 0 {
		inUse, last = covering, slices.MaxFunc(covering, compareAge)
	}
	// A test cluster can look like a successor, unless the successor has recorded a failover.
	for c, n := last, len(l); c != nil && n > 0; c, n = l.Of(c.Header.FailoverFrom), n-1 {
		inUse = filter(inUse, func(o *Relative) bool { return o != c })
	}
	if len(last.Beside) > 0 || len(inUse) > 0 && !t.Rehearsal {
		return nil
	}
	return last
}

// covers reports whether t is a point in time at which the cluster was in use.
func (c *Cluster) covers(t Target) bool {
	return !t.Latest() && slices.ContainsFunc(c.Histories, func(h *History) bool {
		base, end := h.Base(t), h.Last().Header
		endsEarlier := h.Until().Before(t.Time) || end != nil && end.Revision != 0 && end.Revision < t.Revision
		return base != nil && !base.Header.Replaced && !endsEarlier
	})
}

func (c *Cluster) selectHistory(t Target, now time.Time) (*History, error) {
	if t.History != nil {
		h := c.History(*t.History)
		if h == nil {
			return nil, ErrNothing.WithHint("cluster %016x has these histories: %s", c.ID, describe(c.Histories, "; "))
		}
		return h, nil
	}
	matching := c.matching(t, now)
	if contested := c.Contested(matching[len(matching)-1]); contested != nil {
		doubt := "the most recent history may belong to a clone"
		if len(contested) == 1 {
			doubt = "the other copy has no files here, and the remaining history may belong to a clone"
		}
		return nil, errCompeting.WithHint("%s. Choose one with --history:%s", doubt, choice+describe(contested, choice))
	}
	if len(matching) > 1 {
		return nil, errSeveralHistories.WithHint("the cluster was started from an older copy of its data. Choose one with --history:%s", choice+describe(matching, choice))
	}
	return matching[0], nil
}

// matching returns the histories that the target may refer to: the last history that begins at or
// before the target, and any earlier histories that also reach it.
func (c *Cluster) matching(t Target, now time.Time) (list []*History) {
	begun := slices.DeleteFunc(slices.Clone(c.Histories), func(h *History) bool { return !h.beginsBy(t) })
	if len(begun) == 0 {
		return c.Histories[:1]
	}
	last := begun[len(begun)-1]
	for _, h := range begun[:len(begun)-1] {
		var also bool
		switch until := h.Until(); {
		case t.Revision != 0:
			also = h.mayDifferAt(t.Revision, last)
		case t.Latest():
			also = until.After(last.Until().Add(clockSkew)) && !until.After(now) // ignore timestamps in the future
		default:
			also = !until.Before(t.Time) && until.After(last.Files[0].Time.Add(clockSkew)) && !until.After(now)
		}
		if also {
			list = append(list, h)
		}
	}
	return append(list, last)
}

func (h *History) beginsBy(t Target) bool {
	if t.Revision != 0 {
		return h.Base(t) != nil
	}
	return t.Latest() || slices.ContainsFunc(h.Files, func(f *File) bool { return !f.Time.After(t.Time) })
}

// mayDifferAt reports whether h may contain revision with different data than the history later.
func (h *History) mayDifferAt(revision int64, later *History) bool {
	first := later.Full()[0]
	overlaps := h.Last().Index > first.Index
	end := h.Last().Header
	if end == nil || end.Revision == 0 {
		return overlaps
	}
	return end.Revision >= revision && (overlaps || end.Revision > first.Header.Revision)
}

// Base returns the newest usable full backup that is not after the target, or nil if there is none.
// If the clock was turned back, that backup must also precede the end of the range that lists the time.
func (h *History) Base(t Target) *File {
	limit := h.Last().Index
	for _, s := range h.Spans() {
		for _, r := range s.Ranges() {
			if !t.Time.Before(r.From) && !t.Time.After(r.Until) {
				limit = r.UntilIndex
			}
		}
	}
	for _, f := range slices.Backward(h.Full()) {
		if t.Includes(f) && f.Index <= limit {
			return f
		}
	}
	return nil
}

// choice begins a line of a hint that offers a cluster or a history.
const choice = "\n  - "

func (l Lineage) describe() string {
	var list []string
	for _, c := range l {
		newest := c.Files.Newest()
		text := fmt.Sprintf("%016x until %s%s (history %s)", c.ID, Moment(newest.Until()), newest.Summary().By(), newest.ID)
		if contested := c.Files.Contested(newest); contested != nil {
			text = fmt.Sprintf("%016x with competing histories (%s)", c.ID, describe(contested, "; "))
		}
		if c.AbandonedBy != nil {
			text += " (abandoned)"
		} else if c.Successor != nil {
			text += fmt.Sprintf(" (continued by %016x)", c.Successor.ID)
		} else if c.SupersededBy != nil {
			text += fmt.Sprintf(" (superseded by %016x)", c.SupersededBy.ID)
		}
		if len(c.Beside) > 0 {
			text += fmt.Sprintf(" (COMPETING: it was writable at the same time as %016x)", c.Beside[0].ID)
		}
		list = append(list, text)
	}
	return choice + strings.Join(list, choice)
}

func describe(histories []*History, separator string) string {
	var list []string
	for _, h := range histories {
		list = append(list, fmt.Sprintf("%s from %s until %s%s", h.ID, Moment(h.Files[0].Time), Moment(h.Until()), h.Summary().By()))
	}
	return strings.Join(list, separator)
}

// Moment formats the time of a file. It keeps the milliseconds, so that restoring at the printed
// time selects that file.
func Moment(t time.Time) string { return t.UTC().Format(backuptypes.MomentLayout) }
