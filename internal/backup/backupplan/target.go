package backupplan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Target selects what is to be restored. The zero value selects the newest state of the only
// cluster at a destination.
type Target struct {
	Cluster  uint64
	History  *backupfile.History
	Time     time.Time
	Revision int64 // of the etcd space
}

// Latest reports whether t asks for the newest state instead of a point in time.
func (t Target) Latest() bool { return t.Time.IsZero() && t.Revision == 0 }

// ErrNothing means that the destination has no backup of the target.
var ErrNothing = fault.New(fault.NotFound, "there is no such backup")

var (
	errSeveralClusters  = fault.New(fault.Invalid, "backups of several clusters are there")
	errSeveralHistories = fault.New(fault.Invalid, "several histories of the cluster match")
)

// clockSkew is how far the clocks of two leaders may differ before it counts.
const clockSkew = time.Minute

// Select returns the cluster and the history that contain the target. It refuses to guess between
// several. p must have a cluster.
func (p *Plan) Select(t Target, now time.Time) (*Cluster, *History, error) {
	if t.Cluster == 0 && t.History != nil {
		owners := slices.DeleteFunc(slices.Clone(p.Clusters), func(c *Cluster) bool { return c.History(*t.History) == nil })
		if len(owners) == 1 { // the files of earlier releases have the same history ID in all clusters
			t.Cluster = owners[0].ID
		}
	}
	c := p.Cluster(t.Cluster)
	switch {
	case t.Cluster == 0 && len(p.Clusters) == 1:
		c = p.Clusters[0]
	case t.Cluster == 0:
		return nil, nil, errSeveralClusters.WithHint("choose one with --cluster: %s", p.describe())
	case c == nil:
		return nil, nil, ErrNothing.WithHint("these clusters are there: %s", p.describe())
	}
	if t.History != nil {
		h := c.History(*t.History)
		if h == nil {
			return nil, nil, ErrNothing.WithHint("cluster %016x has these histories: %s", c.ID, describe(c.Histories))
		}
		return c, h, nil
	}
	matching := c.matching(t, now)
	if len(matching) > 1 {
		return nil, nil, errSeveralHistories.WithHint("the cluster was started from an older copy of its data. Choose one with --history: %s", describe(matching))
	}
	return c, matching[0], nil
}

// matching returns the histories that the target may mean: the last one that begins at or before
// it, and the earlier ones that reach it too.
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
			also = until.After(last.Until().Add(clockSkew)) && !until.After(now) // a time in the future proves nothing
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

// mayDifferAt reports whether h may contain a revision, with other data than a later history.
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
func (h *History) Base(t Target) *File {
	for _, f := range slices.Backward(h.Full()) {
		if (t.Time.IsZero() || !f.Time.After(t.Time)) && (t.Revision == 0 || f.Header.Revision <= t.Revision) {
			return f
		}
	}
	return nil
}

// After returns the histories that may hold what happened after h: the later histories of its
// cluster, and then those of the clusters that a restore or a failover may have made from it.
func (p *Plan) After(c *Cluster, h *History) []*History {
	later := slices.Clone(c.Histories[slices.Index(c.Histories, h)+1:])
	for _, next := range p.laterRelatives(c) {
		later = append(later, next.Histories...)
	}
	return later
}

// laterRelatives returns the clusters that begin after c, and sign their first backups with a key of
// c or of another such cluster.
func (p *Plan) laterRelatives(c *Cluster) (later []*Cluster) {
	signers := c.signers()
	clusters := slices.SortedFunc(slices.Values(p.Clusters), func(a, b *Cluster) int { return a.begins().Compare(b.begins()) })
	for _, next := range clusters[slices.Index(clusters, c)+1:] {
		own := next.signers()
		if slices.ContainsFunc(own, func(key string) bool { return slices.Contains(signers, key) }) {
			later, signers = append(later, next), append(signers, own...)
		}
	}
	return later
}

// Successor returns the last cluster that a restore or a failover has made from c, or nil if there
// is none. The times of the newest files do not show this, because a former cluster continues its
// schedule for as long as it runs.
func (p *Plan) Successor(c *Cluster) *Cluster {
	for _, next := range slices.Backward(p.laterRelatives(c)) {
		// After retention, a former cluster can begin later too. Its revisions are lower.
		if next.firstRevision() >= c.firstRevision() {
			return next
		}
	}
	return nil
}

// Predecessor returns a cluster that c has continued, or nil if there is none or c has a Successor
// itself. The order in which the clusters begin does not count, because retention changes it.
func (p *Plan) Predecessor(c *Cluster) *Cluster {
	if p.Successor(c) != nil {
		return nil
	}
	signers := c.signers()
	for _, former := range slices.Backward(p.Clusters) {
		related := slices.ContainsFunc(former.signers(), func(key string) bool { return slices.Contains(signers, key) })
		if former != c && (p.Successor(former) == c || related && former.firstRevision() < c.firstRevision()) {
			return former
		}
	}
	return nil
}

func (c *Cluster) firstRevision() int64 {
	for _, h := range c.Histories {
		if full := h.Full(); len(full) > 0 {
			return full[0].Header.Revision
		}
	}
	return 0
}

func (c *Cluster) begins() time.Time { return c.Histories[0].Files[0].Time }

func (c *Cluster) signers() (keys []string) {
	for _, h := range c.Histories {
		for _, f := range h.Full() {
			keys = append(keys, string(f.Header.Signer))
		}
	}
	return slices.Compact(keys)
}

func (p *Plan) describe() string {
	var list []string
	for _, c := range p.Clusters {
		text := fmt.Sprintf("%016x until %s", c.ID, Moment(c.Newest().Until()))
		if next := p.Successor(c); next != nil {
			text += fmt.Sprintf(" (continued by %016x)", next.ID)
		}
		list = append(list, text)
	}
	return strings.Join(list, ", ")
}

func describe(histories []*History) string {
	var list []string
	for _, h := range histories {
		list = append(list, fmt.Sprintf("%s from %s until %s", h.ID, Moment(h.Files[0].Time), Moment(h.Until())))
	}
	return strings.Join(list, ", ")
}

// Moment formats the time of a file. It keeps the milliseconds, so that restoring at the printed
// time selects that file.
func Moment(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }
