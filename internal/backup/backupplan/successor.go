package backupplan

import (
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
)

// Successor returns the last cluster that has continued c after a restore or failover, or nil if
// there is none. The timestamps of the newest files do not identify the successor, because the
// original cluster keeps taking scheduled backups while it is running.
func (p *Plan) Successor(c *Cluster) *Cluster {
	for _, next := range slices.Backward(p.descendants(c)) {
		if !c.outlives(next) {
			return next
		}
	}
	return nil
}

// StaleSuccessors returns the clusters that were created from c, and whose backups end before c accepted
// further writes. Nothing records whether such a cluster was given up.
func (p *Plan) StaleSuccessors(c *Cluster) []*Cluster {
	return slices.DeleteFunc(p.descendants(c), func(next *Cluster) bool { return !c.outlives(next) })
}

// AbandonedBy returns the cluster whose newest backup says that the failover to c was given up, or
// nil if there is none. A standby keeps its cluster ID after an interrupted failover or a revert of
// its disk, so a backup says nothing about a history of c that began later.
func (p *Plan) AbandonedBy(c *Cluster) *Cluster {
	return p.abandonedAfter(c.ID, c.Newest().Files[0].Time)
}

func (p *Plan) abandonedAfter(id uint64, began time.Time) *Cluster {
	for _, other := range slices.Backward(p.Clusters) {
		if other.ID == id || other.Newest().Until().Before(began) {
			continue
		}
		if slices.Contains(other.NewestHeader().Abandoned, fmt.Sprintf("%016x", id)) {
			return other
		}
	}
	return nil
}

// ManualSuccessors returns the IDs of the clusters that may have been created from c, and that only
// the given manual backups identify. A restore deletes the schedule, so a successor may have none.
func (p *Plan) ManualSuccessors(c *Cluster, files []ManualFile) (ids []uint64) {
	signers := c.signers()
	for _, next := range p.laterRelatives(c) {
		signers = append(signers, next.signers()...)
	}
	for _, f := range files {
		i, scheduled := &f.Header, p.Cluster(f.Header.Cluster)
		switch {
		case slices.Contains(ids, i.Cluster), scheduled != nil && scheduled.signers() != nil:
		case p.abandonedAfter(i.Cluster, i.Time) != nil:
		case i.Time.After(c.begins()) && i.Revision >= c.firstRevision() && slices.ContainsFunc(signers, i.InheritsSigner):
			ids = append(ids, i.Cluster)
		}
	}
	return ids
}

// AheadOf returns the IDs of the clusters whose revisions allow them to be successors of c, and that
// were not abandoned. The value is true if the signing keys relate a cluster to c. After rotations
// and retention, the keys of a successor may no longer do so.
func (p *Plan) AheadOf(c *Cluster, manual []ManualFile) map[uint64]bool {
	ahead, signers, lowest, own := map[uint64]bool{}, c.signers(), c.firstRevision(), c.NewestHeader()
	if !own.Replaced { // only a planned failover keeps the revision
		lowest++
	}
	for _, other := range p.Clusters {
		if other != c && other.firstRevision() >= lowest && other.NewestHeader().Founder == own.Founder && p.AbandonedBy(other) == nil {
			ahead[other.ID] = signers.related(other.signers())
		}
	}
	for _, f := range manual {
		i := &f.Header
		if i.Cluster != c.ID && i.Revision >= lowest && i.Founder == own.Founder && p.abandonedAfter(i.Cluster, i.Time) == nil {
			ahead[i.Cluster] = ahead[i.Cluster] || signers.related(signingKeys{i})
		}
	}
	return ahead
}

// descendants returns the clusters that were created from c and were not abandoned, oldest first.
func (p *Plan) descendants(c *Cluster) []*Cluster {
	// A predecessor can also appear to begin later after retention has removed its oldest files.
	// However, a predecessor has lower revisions.
	return slices.DeleteFunc(p.laterRelatives(c), func(next *Cluster) bool {
		return next.firstRevision() < c.firstRevision() || p.AbandonedBy(next) != nil
	})
}

// outlives reports whether c has backed up new writes since the last backup of next, and has not
// been made read-only by a successor.
func (c *Cluster) outlives(next *Cluster) bool {
	if c.since.After(c.begins()) && c.since.After(next.lastSeen) { // an admin has chosen c
		return true
	}
	then, now := c.fileAtEndOf(next), c.NewestHeader()
	return then != nil && then.Header != nil && then.Header.Revision != 0 && now.Revision > then.Header.Revision && !now.Replaced
}

// fileAtEndOf returns the last usable file that c wrote before the backups of next end, or nil.
func (c *Cluster) fileAtEndOf(next *Cluster) *File {
	end := next.Newest().Until()
	return c.lastFile(func(f *File) bool { return f.Problem == nil && !f.Time.After(end) })
}

// NewestHeader returns the last header that was read, or the zero value.
func (c *Cluster) NewestHeader() backupfile.Info {
	if f := c.lastFile(func(f *File) bool { return f.Header != nil }); f != nil {
		return *f.Header
	}
	return backupfile.Info{}
}

func (c *Cluster) lastFile(match func(*File) bool) *File {
	for _, h := range slices.Backward(c.Histories) {
		for _, f := range slices.Backward(h.Files) {
			if match(f) {
				return f
			}
		}
	}
	return nil
}

// unreadForSuccessors returns the files whose headers Successor needs, in addition to the files of
// withoutHeader.
func (p *Plan) unreadForSuccessors() (files []*File) {
	for _, c := range p.Clusters {
		for _, next := range p.descendants(c) {
			if f := c.fileAtEndOf(next); f != nil && f.Header == nil && !slices.Contains(files, f) {
				files = append(files, f)
			}
		}
	}
	return files
}
