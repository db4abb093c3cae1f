package backupplan

import (
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
)

// Period is a Span as a Listing describes it: each time from From to Until can be restored.
type Period struct {
	Cluster     string
	History     backupfile.History
	From, Until time.Time
	Ranges      []Range // oldest first; never empty
}

// Periods returns the periods of all clusters and histories, in the order of the listing. Ranges
// that differ only in their keys form one period.
func (l *Listing) Periods() (periods []Period) {
	for _, c := range l.Clusters {
		for _, h := range c.Histories {
			for i, r := range h.Ranges {
				if i == 0 || slices.ContainsFunc(h.Gaps, func(g Gap) bool { return g.UntilIndex == r.FromIndex }) {
					periods = append(periods, Period{Cluster: c.ID, History: h.ID, From: r.From})
				}
				p := &periods[len(periods)-1]
				p.Until, p.Ranges = r.Until, append(p.Ranges, r)
			}
		}
	}
	return periods
}

// Needs returns the ranges whose keys are needed to restore the time t: one range, or two if t lies
// between them. It returns nil if p does not contain t.
func (p Period) Needs(t time.Time) []Range {
	if t.After(p.Until) {
		return nil
	}
	for i, r := range slices.Backward(p.Ranges) {
		switch {
		case t.Before(r.From):
		case t.After(r.Until):
			return p.Ranges[i : i+2]
		default:
			return p.Ranges[i : i+1]
		}
	}
	return nil
}
