package backupplan

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
)

// Histories compete if they were written by clusters that ran at the same time, such as a cluster
// and its clone. The files do not show which of them is production, so only an admin can choose.

// A contest is a range of histories of one cluster that compete. It begins with a
// backupfile.NoteCompetes. It also includes every later history, because either side may have
// started that history, until a backupfile.NoteSupersedes ends it.
type contest struct {
	first, end backuptypes.History // end is excluded, and is openEnd until an admin has chosen
	since      time.Time
}

const openEnd = ^backuptypes.History(0)

// AddNote adds a note that the caller has written since the listing.
func (p *Plan) AddNote(n backupfile.Note) {
	p.Notes = append(p.Notes, n)
	p.findContests()
}

func (p *Plan) findContests() {
	for _, c := range p.Clusters {
		c.contests = nil
		notes := slices.DeleteFunc(slices.Clone(p.Notes), func(n backupfile.Note) bool { return n.Presence() || n.Cluster != c.ID || p.Obsolete(n) })
		for _, mark := range notes {
			if mark.Kind != backupfile.NoteCompetes {
				continue
			}
			k := contest{min(mark.History, mark.Other), openEnd, mark.Time}
			for _, n := range notes {
				if n.Kind == backupfile.NoteSupersedes && n.History > max(mark.History, mark.Other) {
					k.end = min(k.end, n.History)
				}
			}
			c.contests = append(c.contests, k)
		}
	}
}

// Obsolete reports whether a note names a history that has no files. p must cover the whole
// destination.
func (p *Plan) Obsolete(n backupfile.Note) bool {
	c := p.Cluster(n.Cluster)
	return c.History(n.History) == nil || n.Kind == backupfile.NoteCompetes && c.History(n.Other) == nil
}

// within returns the histories of the contests that match, oldest first. c may be nil.
func (c *Cluster) within(match func(contest) bool) (list []*History) {
	if c == nil {
		return nil
	}
	for _, h := range c.Histories {
		if slices.ContainsFunc(c.contests, func(k contest) bool { return k.has(h.ID) && match(k) }) {
			list = append(list, h)
		}
	}
	return list
}

func (k contest) has(h backuptypes.History) bool { return k.first <= h && h < k.end }

// Competing returns the histories among which no admin has chosen yet, oldest first. c may be nil.
func (c *Cluster) Competing() []*History {
	return c.within(func(k contest) bool { return k.end == openEnd })
}

// Contested returns h and the histories that compete or have competed with it, oldest first. It
// returns nil if there are none.
func (c *Cluster) Contested(h *History) []*History {
	return c.within(func(k contest) bool { return k.has(h.ID) })
}

// Related returns the other clusters that have a common ancestor or a common deployment with c.
func (p *Plan) Related(c *Cluster) []*Cluster {
	shares := func(a, b []string) bool {
		return slices.ContainsFunc(a, func(s string) bool { return slices.Contains(b, s) })
	}
	signers, founder := c.signers(), c.NewestHeader().Founder
	return slices.DeleteFunc(slices.Clone(p.Clusters), func(other *Cluster) bool {
		return other == c || !shares(signers, other.signers()) && !shares(c.Deployments(), other.Deployments()) &&
			(founder == 0 || founder != other.NewestHeader().Founder)
	})
}

// Heads returns the histories that may hold the current data of c or of its relatives. These are
// the newest history of c, the histories that compete with it, and likewise for each related
// cluster that still accepted writes after c began.
func (p *Plan) Heads(c *Cluster) (heads []*History) {
	related := p.Related(c)
	for _, other := range p.Clusters {
		beside := slices.Contains(related, other) && p.AbandonedBy(other) == nil && !other.NewestHeader().Replaced && p.lastSeen(other).After(c.begins())
		if other != c && !beside {
			continue
		}
		if contested := other.Contested(other.Newest()); contested != nil {
			heads = append(heads, contested...)
		} else {
			heads = append(heads, other.Newest())
		}
	}
	return heads
}

// lastSeen returns the last time at which c is known to have run. An idle cluster writes only notes.
func (p *Plan) lastSeen(c *Cluster) time.Time {
	last := c.Newest().Until()
	for _, n := range p.Notes {
		if n.Cluster == c.ID && n.Time.After(last) {
			last = n.Time
		}
	}
	return last
}

// Limits for the unauthenticated text of a summary.
const maxHosts, maxHostBytes = 8, 120

// Hosts returns the hosts that are named by the headers that were read, most recent first.
func (h *History) Hosts() (hosts []string) {
	for _, f := range slices.Backward(h.Files) {
		if f.Header == nil || f.Header.Host == "" || len(hosts) == maxHosts {
			continue
		}
		host := f.Header.Host[:min(len(f.Header.Host), maxHostBytes)]
		if quoted := strconv.Quote(host); quoted != `"`+host+`"` {
			host = quoted
		}
		if !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// Summary describes h for an admin who must choose a history.
func (h *History) Summary() backuptypes.HistorySummary {
	return backuptypes.HistorySummary{Cluster: fmt.Sprintf("%016x", h.Last().Cluster), History: h.ID, Until: h.Until(), Hosts: h.Hosts()}
}

// String returns the summary as a phrase.
func (h *History) String() string { return h.Summary().String() }
