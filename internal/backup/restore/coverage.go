package restore

import (
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
)

// coverage is the period that the backups of one cluster cover.
type coverage struct {
	cluster    uint64
	until      time.Time
	replaced   bool // the newest file was written after a failover to another cluster
	superseded bool // an admin has chosen another cluster

	// copyEnds has the ends of the histories that were read and compete. Each may be that of a copy
	// of the cluster which has stopped, while another copy has continued the backups.
	copyEnds []time.Time
}

// record extends the coverage of a cluster to a file that was read. The files of a cluster must be
// recorded consecutively.
func (l *Loaded) record(i backupfile.Info) {
	l.Known = latest(l.Known, i.Time)
	if n := len(l.coverage); n == 0 || l.coverage[n-1].cluster != i.Cluster {
		l.coverage = append(l.coverage, coverage{cluster: i.Cluster})
	}
	if c := &l.coverage[len(l.coverage)-1]; !i.Time.Before(c.until) {
		c.until, c.replaced = i.Time, i.Replaced
	}
}

// coveredUntil returns the time of the newest file that was read from the cluster that is being
// read, or zero if there is no such file yet.
func (l *Loaded) coveredUntil(cluster uint64) time.Time {
	if c := l.coverage[len(l.coverage)-1]; c.cluster == cluster {
		return c.until
	}
	return time.Time{}
}

// opened reports whether a file of a cluster was read.
func (l *Loaded) opened(cluster uint64) bool {
	return slices.ContainsFunc(l.coverage, func(c coverage) bool { return c.cluster == cluster })
}

// idleMargin allows for an idle cluster, whose last file can be a daily full backup.
const idleMargin = 48 * time.Hour

// outlived reports whether a relative of the restored cluster is superseded, or its backups end well
// before those of a writable cluster.
func (l *Loaded) outlived(cluster uint64) bool {
	i := slices.IndexFunc(l.coverage, func(c coverage) bool { return c.cluster == cluster })
	later := func(c coverage) bool { return !c.replaced && c.until.Sub(l.coverage[i].until) > idleMargin }
	return i > 0 && (l.coverage[i].superseded || slices.ContainsFunc(l.coverage, later))
}

// revocationsUntil returns the value of Loaded.RevocationsUntil for clusters that are sorted by age.
// A replaced cluster keeps writing backups, but admins revoke access on its successor. Any other
// cluster or copy may have revoked access after its last backup, so the earliest end applies.
func revocationsUntil(clusters []coverage) time.Time {
	var ends []time.Time
	awaitsSuccessor := false
	for _, c := range clusters {
		if c.superseded {
			continue
		}
		ends = append(ends, c.copyEnds...)
		if !c.replaced {
			ends = append(ends, c.until)
		}
		awaitsSuccessor = c.replaced
	}

	if awaitsSuccessor || len(ends) == 0 {
		return time.Time{}
	}
	return earliest(ends...)
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

func earliest(times ...time.Time) time.Time { return slices.MinFunc(times, time.Time.Compare) }
