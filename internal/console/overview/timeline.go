package overview

import (
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
)

// Limits of a timeline. The table below it lists everything.
const (
	maxLanes = 4
	maxTicks = 6
)

// timeline is the drawing of a listing. Positions are percentages of its width.
type timeline struct {
	Lanes  []lane
	Ticks  []tick
	Asked  string // position of the time in question, if it is within the timeline
	HasGap bool
	End    string // label of the right edge

	from, until time.Time
}

// lane shows the backups of one cluster.
type lane struct {
	Label string // empty if the destination has only the current cluster
	Bars  []bar
	Full  []string // positions of the full backups
}

type bar struct {
	Gap      bool
	X, Width string
	Title    string
}

type tick struct{ X, Label string }

// newTimeline draws the clusters of l, or returns nil if they have no backups. asked may be zero.
func newTimeline(l *listing, clusters []backuptypes.ListedCluster, asked time.Time, zone *time.Location) *timeline {
	t := &timeline{until: l.Checked}
	rows := slices.DeleteFunc(l.rows(), func(r row) bool {
		return !slices.ContainsFunc(clusters, func(c backuptypes.ListedCluster) bool { return c.ID == r.Cluster })
	})
	if len(rows) == 0 {
		return nil
	}
	t.from = slices.MinFunc(rows, func(a, b row) int { return a.From.Compare(b.From) }).From
	if last := slices.MaxFunc(rows, func(a, b row) int { return a.Until.Compare(b.Until) }).Until; last.After(t.until) {
		t.until = last
	}
	if t.until.Sub(t.from) < time.Second {
		t.from = t.until.Add(-time.Second)
	}
	for _, c := range clusters {
		var line lane
		if len(clusters) > 1 || c.ID != l.Current {
			line.Label = c.ID
		}
		if line.Label == l.Current {
			line.Label = "This cluster"
		}
		for _, r := range rows {
			if r.Cluster == c.ID {
				t.draw(&line, r, zone)
			}
		}
		// Gaps are drawn last, so that a short gap is not hidden.
		slices.SortStableFunc(line.Bars, func(a, b bar) int { return boolOrder(a.Gap) - boolOrder(b.Gap) })
		t.Lanes = append(t.Lanes, line)
	}
	if !asked.Before(t.from) && !asked.After(t.until) {
		t.Asked = percent(t.position(asked))
	}
	if t.End = "now"; time.Since(t.until).Abs() > 3*backupsEvery { // a slow listing is reused for minutes
		t.End = t.until.In(zone).Format("15:04")
	}
	t.addTicks(zone)
	return t
}

func boolOrder(b bool) int {
	if b {
		return 1
	}
	return 0
}

func (t *timeline) draw(line *lane, r row, zone *time.Location) {
	const minWidth = 0.4   // keeps a short range or gap visible
	const minDistance = 1. // between the marks of full backups
	width := max(t.position(r.Until)-t.position(r.From), minWidth)
	what := "Restorable"
	if r.Gap {
		what, t.HasGap = "Gap", true
	} else if r.BlockedBy != "" {
		what, t.HasGap = "Blocked", true
	}
	line.Bars = append(line.Bars, bar{
		Gap: r.Gap || r.BlockedBy != "", X: percent(min(t.position(r.From), 100-width)), Width: percent(width),
		Title: fmt.Sprintf("%s from %s until %s", what, r.From.In(zone).Format(time.DateTime), r.Until.In(zone).Format(time.DateTime)),
	})
	previous := -minDistance
	for _, f := range r.Full {
		if x := t.position(f.Time); x-previous >= minDistance {
			line.Full, previous = append(line.Full, percent(x)), x
		}
	}
}

func (t *timeline) position(at time.Time) float64 {
	return 100 * float64(at.Sub(t.from)) / float64(t.until.Sub(t.from))
}

func percent(v float64) string { return fmt.Sprintf("%.2f%%", v) }

// addTicks labels round times of the browser's time zone.
func (t *timeline) addTicks(zone *time.Location) {
	const day = 24 * time.Hour
	span := t.until.Sub(t.from)
	step := (span/maxTicks/day + 1) * day
	for _, d := range []time.Duration{
		time.Second, 2 * time.Second, 5 * time.Second, 10 * time.Second, 15 * time.Second, 30 * time.Second,
		time.Minute, 2 * time.Minute, 5 * time.Minute, 10 * time.Minute, 15 * time.Minute, 30 * time.Minute,
		time.Hour, 2 * time.Hour, 3 * time.Hour, 6 * time.Hour, 12 * time.Hour,
	} {
		if span <= d*maxTicks {
			step = d
			break
		}
	}
	// Counting in wall-clock time keeps the ticks round across a change of daylight saving time.
	first := t.from.In(zone)
	days, seconds := int(step/day), int(step%day/time.Second)
	start := 0
	if seconds > 0 {
		start = (first.Hour()*3600 + first.Minute()*60 + first.Second()) / seconds * seconds
	}
	previous := t.from
	for i := range 3 * maxTicks {
		at := time.Date(first.Year(), first.Month(), first.Day()+i*days, 0, 0, start+i*seconds, 0, zone)
		x := t.position(at)
		if x < 6 || x > 85 || !at.After(previous) { // leave room at the ends
			continue
		}
		layout := "15:04"
		if step < time.Minute {
			layout = time.TimeOnly
		} else if days > 0 || at.Hour() == 0 && at.Minute() == 0 {
			layout = "Jan 2"
		}
		t.Ticks, previous = append(t.Ticks, tick{percent(x), at.Format(layout)}), at
	}
}

// row is a period or a gap.
type row struct {
	Cluster, History string
	Gap              bool
	BlockedBy        string // the later file without which the period cannot be restored
	From, Until      time.Time
	Full             []backuptypes.ListedFile
	Incremental      int
	Codes            []string
}

// Length returns the duration of the row.
func (r row) Length() time.Duration { return r.Until.Sub(r.From).Round(time.Second) }

// rows returns the periods and gaps: those of the current cluster first, and then the newest first.
func (l *listing) rows() (rows []row) {
	for _, p := range l.periods {
		r := row{Cluster: p.Cluster, History: p.History.String(), From: p.From, Until: p.End}
		if p.BlockedBy.Blocks(p.From) {
			r.BlockedBy = p.BlockedBy.File
		}
		for _, part := range p.Ranges {
			r.Full, r.Incremental = append(r.Full, part.Full...), r.Incremental+part.Incremental
			if part.Code != "" && !slices.Contains(r.Codes, part.Code) {
				r.Codes = append(r.Codes, part.Code)
			}
		}
		rows = append(rows, r)
	}
	for _, c := range l.Clusters {
		for _, h := range c.Histories {
			for _, g := range h.Gaps {
				rows = append(rows, row{Cluster: c.ID, History: h.ID.String(), Gap: true, From: g.From, Until: g.Until})
			}
		}
	}
	slices.SortStableFunc(rows, func(a, b row) int {
		if order := l.rank(a.Cluster) - l.rank(b.Cluster); order != 0 {
			return order
		}
		if order := b.From.Compare(a.From); order != 0 {
			return order
		}
		return b.Until.Compare(a.Until)
	})
	return rows
}
