package backupplan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Target selects the state to restore. The zero value selects the newest state of the only cluster
// at a destination that was not abandoned.
type Target struct {
	Cluster  uint64
	History  *backuptypes.History
	Time     time.Time
	Revision int64 // etcd revision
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
// target is ambiguous. p must contain at least one cluster.
func (p *Plan) Select(t Target, now time.Time) (*Cluster, *History, error) {
	if t.Cluster == 0 && t.History != nil {
		owners := slices.DeleteFunc(slices.Clone(p.Clusters), func(c *Cluster) bool { return c.History(*t.History) == nil })
		if len(owners) == 1 { // the files of earlier releases have the same history ID in all clusters
			t.Cluster = owners[0].ID
		}
	}
	c := p.Cluster(t.Cluster)
	inUse := slices.DeleteFunc(slices.Clone(p.Clusters), func(c *Cluster) bool { return len(p.Clusters) > 1 && p.AbandonedBy(c) != nil })
	switch {
	case t.Cluster == 0 && len(inUse) == 1:
		c = inUse[0]
	case t.Cluster == 0:
		return nil, nil, errSeveralClusters.WithHint("choose one with --cluster:%s", p.describe())
	case c == nil:
		return nil, nil, ErrNothing.WithHint("the destination contains backups of these clusters:%s", p.describe())
	}
	if t.History != nil {
		h := c.History(*t.History)
		if h == nil {
			return nil, nil, ErrNothing.WithHint("cluster %016x has these histories: %s", c.ID, describe(c.Histories, "; "))
		}
		return c, h, nil
	}
	matching := c.matching(t, now)
	if contested := c.Contested(matching[len(matching)-1]); contested != nil {
		doubt := "the most recent history may belong to a clone"
		if len(contested) == 1 {
			doubt = "the other copy has no files here, and the remaining history may belong to a clone"
		}
		return nil, nil, errCompeting.WithHint("%s. Choose one with --history:%s", doubt, choice+describe(contested, choice))
	}
	if len(matching) > 1 {
		return nil, nil, errSeveralHistories.WithHint("the cluster was started from an older copy of its data. Choose one with --history:%s", choice+describe(matching, choice))
	}
	return c, matching[0], nil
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
func (h *History) Base(t Target) *File {
	for _, f := range slices.Backward(h.Full()) {
		if t.Includes(f) {
			return f
		}
	}
	return nil
}

// After returns the histories that may contain changes made after h: the later histories of the
// same cluster, followed by the histories of clusters that may have been created from it by a
// restore or failover and were not abandoned. The histories that compete with h are left out,
// because their changes were made to another copy of the cluster.
func (p *Plan) After(c *Cluster, h *History) []*History {
	contested := c.Contested(h)
	later := slices.DeleteFunc(slices.Clone(c.Histories[slices.Index(c.Histories, h)+1:]), func(h *History) bool { return slices.Contains(contested, h) })
	relatives := p.laterRelatives(c)
	overtaken := slices.DeleteFunc(slices.Clone(p.Clusters), func(next *Cluster) bool { return slices.Contains(relatives, next) || !next.mayHaveReplaced(c) })
	relatives = append(overtaken, relatives...)
	slices.SortStableFunc(relatives, compareGenerations)
	for _, next := range relatives {
		if p.AbandonedBy(next) == nil {
			later = append(later, next.Histories...)
		}
	}
	return later
}

// compareGenerations orders a cluster before its successor, regardless of retention. A restore or an
// unplanned failover raises the revision. A planned failover leaves the previous cluster replaced.
func compareGenerations(a, b *Cluster) int {
	inUse := func(c *Cluster) int {
		if c.NewestHeader().Replaced {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(a.firstRevision(), b.firstRevision()), inUse(a)-inUse(b))
}

// mayHaveReplaced reports whether earlier may have failed over to c. It ignores which cluster
// begins first, because earlier keeps its schedule, and retention moves its beginning forward.
//
// If earlier has stayed writable, c counts only while their backups overlap. Otherwise, every future
// restore would repeat the deletions of a test cluster, and would need its recovery code.
func (c *Cluster) mayHaveReplaced(earlier *Cluster) bool {
	replaced := earlier.NewestHeader().Replaced && !c.NewestHeader().Replaced
	return compareGenerations(earlier, c) < 0 && (replaced || c.lastSeen.After(earlier.begins())) && c.signers().inherit(earlier.signers())
}

// laterRelatives returns the clusters that begin after c and have inherited its signing key,
// either directly or through another such cluster.
func (p *Plan) laterRelatives(c *Cluster) (later []*Cluster) {
	signers := c.signers()
	clusters := slices.SortedFunc(slices.Values(p.Clusters), func(a, b *Cluster) int { return a.begins().Compare(b.begins()) })
	for _, next := range clusters[slices.Index(clusters, c)+1:] {
		if own := next.signers(); own.inherit(signers) {
			later, signers = append(later, next), append(signers, own...)
		}
	}
	return later
}

// Predecessor returns a cluster from which c was created, or nil if there is none, c was abandoned,
// or c itself has a Successor. It ignores the order in which the clusters begin, because retention
// changes that order.
func (p *Plan) Predecessor(c *Cluster) *Cluster {
	if p.Successor(c) != nil || p.AbandonedBy(c) != nil {
		return nil
	}
	signers := c.signers()
	for _, candidate := range slices.Backward(p.Clusters) {
		related := signers.inherit(candidate.signers())
		if candidate != c && (slices.Contains(p.descendants(candidate), c) || related && candidate.firstRevision() < c.firstRevision()) {
			return candidate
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

// signingKeys has one header for each signing key of a cluster.
type signingKeys []*backupfile.Info

// inherit reports whether one of the keys is among the earlier keys, or has replaced one of them.
func (keys signingKeys) inherit(earlier signingKeys) bool {
	return slices.ContainsFunc(keys, func(i *backupfile.Info) bool { return slices.ContainsFunc(earlier, i.InheritsSigner) })
}

// related reports whether either list inherits from the other.
func (keys signingKeys) related(other signingKeys) bool {
	return keys.inherit(other) || other.inherit(keys)
}

func (c *Cluster) signers() (keys signingKeys) {
	for _, h := range c.Histories {
		for _, f := range h.Full() {
			if f.Header != nil {
				keys = append(keys, f.Header)
			}
		}
	}
	return slices.CompactFunc(keys, func(a, b *backupfile.Info) bool { return a.Signer.Equal(b.Signer) && a.Founder == b.Founder })
}

// choice begins a line of a hint that offers a cluster or a history.
const choice = "\n  - "

func (p *Plan) describe() string {
	var list []string
	for _, c := range p.Clusters {
		text := fmt.Sprintf("%016x until %s%s (history %s)", c.ID, Moment(c.Newest().Until()), c.Newest().Summary().By(), c.Newest().ID)
		if contested := c.Contested(c.Newest()); contested != nil {
			text = fmt.Sprintf("%016x with competing histories (%s)", c.ID, describe(contested, "; "))
		}
		if p.AbandonedBy(c) != nil {
			text += " (abandoned)"
		} else if next := p.Successor(c); next != nil {
			text += fmt.Sprintf(" (continued by %016x)", next.ID)
		}
		if beside := p.Beside(c); len(beside) > 0 {
			text += fmt.Sprintf(" (COMPETING: it was writable at the same time as %016x)", beside[0].ID)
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
