package backupplan

import (
	"fmt"
	"slices"
	"strconv"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
)

// Histories compete if they were written by clusters that ran at the same time, such as a cluster
// and its clone. The files do not show which of them is production, so only an admin can choose.

// A contest is a range of histories of one cluster that compete. It begins with a
// backupfile.NoteCompetes. It also includes every later history, because either side may have
// started that history, until a backupfile.NoteSupersedes ends it.
type contest struct {
	mark       backupfile.Note
	first, end backuptypes.History // end is excluded, and is openEnd until an admin has chosen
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
		notes := slices.DeleteFunc(slices.Clone(p.Notes), func(n backupfile.Note) bool { return n.Presence() || n.Cluster != c.ID })
		for _, mark := range notes {
			if mark.Kind != backupfile.NoteCompetes {
				continue
			}
			k := contest{mark, min(mark.History, mark.Other), openEnd}
			for _, n := range notes {
				if n.Kind == backupfile.NoteSupersedes && n.History > max(mark.History, mark.Other) {
					k.end = min(k.end, n.History)
				}
			}
			c.contests = append(c.contests, k)
		}
	}
}

// Obsolete reports whether a note no longer concerns any file. p must cover the whole destination.
// A competition does not end when a history loses its files or has none yet.
func (p *Plan) Obsolete(n backupfile.Note) bool {
	c := p.Cluster(n.Cluster)
	switch {
	case c == nil:
		return true
	case n.Kind == backupfile.NoteCompetes:
		return c.within(func(k contest) bool { return k.mark == n }) == nil
	case n.Kind == backupfile.NoteSupersedes: // it must outlast the marks and the clusters that it has ended
		return len(p.Clusters) == 1 && c.Histories[0].ID >= n.History && !slices.ContainsFunc(c.contests, func(k contest) bool { return k.end <= n.History })
	}
	return c.History(n.History) == nil
}

// within returns the histories of the contests that match, oldest first.
func (c *Cluster) within(match func(contest) bool) (list []*History) {
	for _, h := range c.Histories {
		if slices.ContainsFunc(c.contests, func(k contest) bool { return k.has(h.ID) && match(k) }) {
			list = append(list, h)
		}
	}
	return list
}

func (k contest) has(h backuptypes.History) bool { return k.first <= h && h < k.end }

// Competing returns the sorted IDs of the histories among which no admin has chosen yet. Some of
// them may have no files. c may be nil.
func (c *Cluster) Competing() (ids []backuptypes.History) {
	if c == nil {
		return nil
	}
	for _, k := range c.contests {
		if k.end == openEnd {
			ids = append(ids, k.mark.History, k.mark.Other)
		}
	}
	for _, h := range c.within(func(k contest) bool { return k.end == openEnd }) {
		ids = append(ids, h.ID)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// Contested returns h and the histories that compete or have competed with it, oldest first. It
// returns nil if there are none.
func (c *Cluster) Contested(h *History) []*History {
	return c.within(func(k contest) bool { return k.has(h.ID) })
}

// Disowned reports whether a leader has found a copy's writes in h, or an admin has ended a
// competition of h.
func (c *Cluster) Disowned(h *History) bool {
	return slices.ContainsFunc(c.contests, func(k contest) bool { return k.mark.Other == h.ID || k.has(h.ID) && k.end != openEnd })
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
