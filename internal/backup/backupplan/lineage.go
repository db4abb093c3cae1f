package backupplan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
)

// Lineage says which cluster at a destination follows which. Only Relate decides that. The order is
// that of Plan.Clusters, followed by the clusters that have only manual backups.
type Lineage []*Relative

// Relative is one cluster of a Lineage. Its lists are sorted from the oldest cluster to the youngest.
type Relative struct {
	ID     uint64
	Files  *Cluster        // nil if it has only manual backups
	Header backupfile.Info // of its newest file, or zero
	Seen   time.Time       // of its newest file or note; an idle cluster writes only notes
	// Deployments is nil if its backups name no deployment.
	Deployments []string

	Related     []*Relative // they have a common ancestor or a common deployment
	Descendants []*Relative // they were created from it, and were not abandoned
	Predecessor *Relative   // a cluster from which it was created
	// Successor is the last descendant with scheduled backups that began after this cluster had
	// stopped or become read-only. A test cluster can look like that too.
	Successor    *Relative
	AbandonedBy  *Relative   // it has given up the failover to this cluster
	SupersededBy *Relative   // an admin has chosen it after this cluster's last sign of life
	Beside       []*Relative // they accepted writes at the same time, and no admin has chosen since
	Later        []*Relative // a restore reads their backups for keys and revocations
	Doubtful     []*Relative // they may have revocations that this cluster lacks

	keys     signingKeys
	heirOf   []*Relative // the clusters whose keys it has, or has replaced
	revision int64       // of its oldest full backup
	// Retention moves the beginning of its files, and that of its newest history, forward.
	begins, newestBegins time.Time
	chosen               backupfile.Note // the last choice of it by an admin
}

// Relate derives the lineage from the headers and the notes in p, and from the manual backups.
func Relate(p *Plan, manual []ManualFile) Lineage {
	l := gather(p, manual)
	for _, c := range l {
		c.AbandonedBy = lastOf(l, func(o *Relative) bool { return o.hasAbandoned(c) })
		c.heirOf = filter(l, func(o *Relative) bool { return o != c && c.keys.inherit(o.keys) })
	}
	byAge := slices.SortedStableFunc(slices.Values(l), compareAge)
	for _, c := range l {
		c.Related = filter(byAge, c.isRelated)
		c.SupersededBy = lastOf(c.Related, func(o *Relative) bool { return o.supersedes(c) })
	}
	for _, c := range byAge {
		line := []*Relative{c} // a descendant's keys may be linked only through other descendants
		for _, o := range byAge {
			if c.Precedes(o) && slices.ContainsFunc(o.heirOf, func(from *Relative) bool { return slices.Contains(line, from) }) {
				if line = append(line, o); o.AbandonedBy == nil {
					c.Descendants, o.Predecessor = append(c.Descendants, o), c
				}
			}
		}
		c.Successor = lastOf(c.Descendants, func(o *Relative) bool { return o.Files != nil && o.SupersededBy == nil && !c.ranSince(o) })
		c.Beside = filter(c.Related, func(o *Relative) bool { return o.Files != nil && o.ranSince(c) && c.ranSince(o) })
		c.Later = filter(byAge, c.needs)
		c.Doubtful = filter(byAge, func(o *Relative) bool {
			// After rotations and retention, only the revision may still show a successor.
			return o.AbandonedBy == nil && c.Precedes(o) && o.Header.Founder == c.Header.Founder || c.overlaps(o)
		})
	}
	return l
}

// gather collects the evidence about each cluster.
func gather(p *Plan, manual []ManualFile) (l Lineage) {
	for _, c := range p.Clusters {
		r := &Relative{ID: c.ID, Files: c, begins: c.Histories[0].Files[0].Time, newestBegins: c.Newest().Files[0].Time, Seen: c.Newest().Until()}
		for _, h := range c.Histories {
			for _, f := range h.Files {
				r.add(f.Header)
			}
		}
		l = append(l, r)
	}
	fromManual := map[uint64]bool{}
	for _, f := range manual {
		r := l.Of(f.Header.Cluster)
		if r == nil && f.Header.Cluster != 0 {
			r = &Relative{ID: f.Header.Cluster, begins: f.Header.Time}
			l = append(l, r)
		}
		if r != nil && (r.keys == nil || fromManual[r.ID]) {
			r.add(&f.Header)
			fromManual[r.ID], r.Seen, r.newestBegins = true, f.Header.Time, f.Header.Time
		}
	}
	for _, n := range p.Notes {
		r := l.Of(n.Cluster)
		if r != nil && n.Time.After(r.Seen) {
			r.Seen = n.Time
		}
		if r != nil && n.Kind == backupfile.NoteSupersedes && n.Time.After(r.chosen.Time) {
			r.chosen = n
		}
	}
	return l
}

// add takes the cluster's next header, which may be nil.
func (c *Relative) add(i *backupfile.Info) {
	if i == nil {
		return
	}
	if c.Header = *i; len(i.Deployments) > 0 {
		c.Deployments = i.Deployments
	}
	if i.Kind != backupfile.KindLog {
		if c.keys == nil {
			c.revision = i.Revision
		}
		c.keys = c.keys.with(i)
	}
}

// compareAge orders a cluster before the clusters that were created from it, regardless of retention.
// A restore or an unplanned failover raises the revision. A planned failover leaves the previous
// cluster replaced.
func compareAge(a, b *Relative) int {
	return cmp.Or(
		trueFirst(b.Header.FailoverFrom == a.ID, a.Header.FailoverFrom == b.ID),
		cmp.Compare(a.revision, b.revision), trueFirst(a.Header.Replaced, b.Header.Replaced), a.begins.Compare(b.begins),
	)
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// Precedes reports whether o is younger than c.
func (c *Relative) Precedes(o *Relative) bool { return compareAge(c, o) < 0 }

// hasAbandoned reports whether c has given up the failover to o. A standby keeps its cluster ID after
// an interrupted failover, so that says nothing about a history of o that began later.
func (c *Relative) hasAbandoned(o *Relative) bool {
	return c != o && !c.Seen.Before(o.newestBegins) && slices.Contains(c.Header.Abandoned, fmt.Sprintf("%016x", o.ID))
}

// supersedes reports whether an admin has chosen c after the last sign of o. In a deployment, the
// numbers of the histories show a later cluster even if the clock was fast.
func (c *Relative) supersedes(o *Relative) bool {
	return c.chosen.Time.After(o.Seen) && (o.Deployments == nil || o.Header.History>>32 <= c.chosen.History>>32)
}

func (c *Relative) isRelated(o *Relative) bool {
	sameFounder := c.Header.Founder != 0 && c.Header.Founder == o.Header.Founder
	sameDeployment := slices.ContainsFunc(c.Deployments, func(id string) bool { return slices.Contains(o.Deployments, id) })
	return o != c && (sameFounder || sameDeployment || slices.Contains(c.heirOf, o) || slices.Contains(o.heirOf, c))
}

// Identified reports whether the header of a full backup was read, which alone shows a cluster's
// descent.
func (c *Relative) Identified() bool { return c.keys != nil }

// writable reports whether the cluster was left accepting writes.
func (c *Relative) writable() bool { return c.AbandonedBy == nil && !c.Header.Replaced }

// ranSince reports whether c may have accepted writes after o began or was chosen.
func (c *Relative) ranSince(o *Relative) bool {
	return c.writable() && c.Seen.After(o.begins) && c.Seen.After(o.chosen.Time)
}

// overlaps reports whether o is a relative that may have accepted writes since the oldest backup of c.
func (c *Relative) overlaps(o *Relative) bool {
	return o.writable() && o.Seen.After(c.begins) && slices.Contains(c.Related, o)
}

// needs reports whether a restore of c reads the backups of o. If c has stayed writable, o counts
// only while their backups overlap. Otherwise, every future restore would repeat the deletions of a
// test cluster, and would need its recovery code.
func (c *Relative) needs(o *Relative) bool {
	if slices.Contains(c.Descendants, o) {
		return c.Header.Replaced || o.Seen.After(c.begins)
	}
	return o.SupersededBy != nil && c.overlaps(o)
}

// Of returns a cluster, or nil if it has no backups.
func (l Lineage) Of(id uint64) *Relative {
	return lastOf(l, func(c *Relative) bool { return c.ID == id })
}

// ReplacedBy returns the cluster that is in use instead of c, or nil.
func (c *Relative) ReplacedBy() *Relative { return cmp.Or(c.AbandonedBy, c.Successor, c.SupersededBy) }

// Undecided reports whether an admin has yet to choose between c, which is running, and a related
// cluster.
func (c *Relative) Undecided() bool {
	return len(c.Beside) > 0 || c.writable() && slices.ContainsFunc(c.Descendants, func(o *Relative) bool { return o.SupersededBy == nil })
}

// Competes reports whether h, a history of c, may be production's although another history is too.
func (c *Relative) Competes(h *History) bool {
	return slices.Contains(c.Files.Competing(), h.ID) || h == c.Files.Newest() && len(c.Beside) > 0
}

// Heads returns the histories that may hold the current data of c or of its relatives. These are the
// newest history of c, the histories that compete with it, and likewise for each relative that still
// accepted writes after c began or was chosen.
func (l Lineage) Heads(c *Relative) (heads []*History) {
	for _, o := range l {
		if o != c && !(slices.Contains(c.Related, o) && o.ranSince(c)) {
			continue
		}
		if contested := o.Files.Contested(o.Files.Newest()); contested != nil {
			heads = append(heads, contested...)
		} else {
			heads = append(heads, o.Files.Newest())
		}
	}
	return heads
}

// Latest returns the cluster with the newest history of a deployment, or nil if no backup names the
// deployment. It compares no times, because a cluster of a deployment numbers each new history after
// all histories at the destination. A later cluster without a readable header may belong to the
// deployment, and therefore counts. l must have no manual backups.
func (l Lineage) Latest(deployment string) *Relative {
	own := func(c *Relative) bool { return c != nil && slices.Contains(c.Deployments, deployment) }
	if !slices.ContainsFunc(l, own) {
		return nil
	}
	rank := func(c *Relative) backuptypes.History {
		if own(c.AbandonedBy) {
			return 0
		}
		return slices.MaxFunc(c.Files.Histories, func(a, b *History) int { return cmp.Compare(a.ID, b.ID) }).ID >> 32
	}
	var latest *Relative
	for _, c := range l {
		if (own(c) || c.Header.Cluster == 0) && (latest == nil || rank(c) >= rank(latest)) {
			latest = c
		}
	}
	// A cluster may start a history after its failover, and an earlier release names no deployment.
	if next := latest.Successor; next != nil && (latest.Header.Replaced || next.Deployments == nil) {
		return next
	}
	return latest
}

func filter(list []*Relative, keep func(*Relative) bool) []*Relative {
	return slices.DeleteFunc(slices.Clone(list), func(c *Relative) bool { return !keep(c) })
}

func lastOf(list []*Relative, match func(*Relative) bool) *Relative {
	for _, c := range slices.Backward(list) {
		if match(c) {
			return c
		}
	}
	return nil
}

// signingKeys has one header for each signing key of a cluster.
type signingKeys []*backupfile.Info

func (keys signingKeys) with(i *backupfile.Info) signingKeys {
	if n := len(keys); n > 0 && keys[n-1].Signer.Equal(i.Signer) && keys[n-1].Founder == i.Founder {
		return keys
	}
	return append(keys, i)
}

// inherit reports whether one of the keys is among the earlier keys, or has replaced one of them.
func (keys signingKeys) inherit(earlier signingKeys) bool {
	return slices.ContainsFunc(keys, func(i *backupfile.Info) bool { return slices.ContainsFunc(earlier, i.InheritsSigner) })
}

// Foreign reports whether the signing keys show that h is unrelated to the cluster that has the
// header i. `holdfast etcd` gives a cluster that is created again the same ID.
func (h *History) Foreign(i *backupfile.Info) bool {
	var keys signingKeys
	for _, f := range h.Full() {
		keys = keys.with(f.Header)
	}
	return keys != nil && !keys.inherit(signingKeys{i}) && !signingKeys{i}.inherit(keys)
}
