package usage

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/console/web"
)

const (
	window   = 5 * time.Minute // of the chart
	maxPause = time.Minute     // after a longer pause, the chart begins again
	maxKept  = 20              // callers for each column and point; the others count as zero
	maxLines = 5
	maxRows  = 100
)

type counters = admintypes.CallerUsage

// column is a counter by which the table can be sorted. The chart shows the same counter.
type column struct {
	Key, Title, Chart string
	total             bool // the counter only grows, so the chart shows its rate
	format            func(float64) string
	of                func(counters) float64
}

func columns() []column {
	return []column{
		{"requests", "Requests", "Requests per second", true, formatCount, func(c counters) float64 { return float64(c.Requests) }},
		{"errors", "Errors", "Errors per second", true, formatCount, func(c counters) float64 { return float64(c.Errors) }},
		{"read", "Read", "Bytes read per second", true, formatSize, func(c counters) float64 { return float64(c.BytesRead) }},
		{"written", "Written", "Bytes written per second", true, formatSize, func(c counters) float64 { return float64(c.BytesWritten) }},
		{"work", "Work", "Expensive work per second", true, formatSeconds, func(c counters) float64 { return c.WorkSeconds }},
		{"renewals", "Renewals", "Certificate renewals per second", true, formatCount, func(c counters) float64 { return float64(c.Renewals) }},
		{"checks", "Checks", "Health check updates per second", true, formatCount, func(c counters) float64 { return float64(c.CheckUpdates) }},
		{"connections", "Connections", "Connections", false, formatCount, func(c counters) float64 { return float64(c.Connections) }},
		{"watches", "Watches", "Watches and blocking queries", false, formatCount, func(c counters) float64 { return float64(c.Watches) }},
		{"leases", "Leases", "Leases", false, formatCount, func(c counters) float64 { return float64(c.Leases) }},
		{"sessions", "Sessions", "Sessions", false, formatCount, func(c counters) float64 { return float64(c.Sessions) }},
	}
}

func formatCount(v float64) string {
	if v >= 10 {
		return web.Count(int64(math.Round(v)))
	}
	return strconv.FormatFloat(math.Round(v*10)/10, 'f', -1, 64)
}

func formatSize(v float64) string    { return userfile.BinarySize(int64(math.Round(v))) }
func formatSeconds(v float64) string { return web.Duration(time.Duration(v * float64(time.Second))) }

type caller struct{ Kind, Name string }

func (a caller) compare(b caller) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
}

// largest returns the n callers with the largest values.
func largest(values map[caller]float64, n int) []caller {
	all := slices.SortedFunc(maps.Keys(values), func(a, b caller) int { return cmp.Or(cmp.Compare(values[b], values[a]), a.compare(b)) })
	return all[:min(n, len(all))]
}

// point has the values of the busiest callers between two samples, by the key of the column. It has
// no values if the samples cannot be compared.
type point struct {
	at     time.Time
	values map[string]map[caller]float64
}

// history holds the latest sample and the recent points, oldest first.
type history struct {
	mu     sync.Mutex
	at     time.Time
	latest admintypes.Usage
	points []point

	names web.Callers
}

// add records a sample, and returns all points. It ignores a sample that follows another tab's
// sample too closely for a meaningful rate.
func (h *history) add(u admintypes.Usage, at time.Time) []point {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch elapsed := at.Sub(h.at); {
	case elapsed < pace(len(h.points))*3/4:
		return slices.Clone(h.points)
	case elapsed > maxPause:
		h.points = nil
	case slices.EqualFunc(h.latest.Members, u.Members, sameCounters):
		h.points = append(h.points, point{at, between(h.latest, u, elapsed)})
	default: // a member that restarts, fails or returns makes the sums jump
		h.points = append(h.points, point{at: at})
	}
	h.at, h.latest = at, u
	h.points = slices.DeleteFunc(h.points, func(p point) bool { return at.Sub(p.at) > window })
	return slices.Clone(h.points)
}

func sameCounters(a, b admintypes.UsageMember) bool {
	return a.ID == b.ID && a.Since.Equal(b.Since) && (a.Error == "") == (b.Error == "")
}

// pace returns the time until the next sample. A new chart gets its first points quickly.
func pace(points int) time.Duration {
	if points < 5 {
		return 500 * time.Millisecond
	}
	return 2 * time.Second
}

func between(a, b admintypes.Usage, elapsed time.Duration) map[string]map[caller]float64 {
	before := map[caller]counters{}
	for _, c := range a.Callers {
		before[caller{c.Kind, c.Name}] = c
	}
	values := map[string]map[caller]float64{}
	for _, col := range columns() {
		all, kept := map[caller]float64{}, map[caller]float64{}
		for _, c := range b.Callers {
			who, v := caller{c.Kind, c.Name}, col.of(c)
			if col.total {
				v = (v - col.of(before[who])) / elapsed.Seconds()
			}
			if v > 0 {
				all[who] = v
			}
		}
		for _, who := range largest(all, maxKept) {
			kept[who] = all[who]
		}
		values[col.Key] = kept
	}
	return values
}

type chart struct {
	Points int
	Span   time.Duration
	Top    string // label of the upper edge; the lower edge is zero
	Series []series
}

type series struct {
	Caller      web.Caller
	Value, Line string // Line is an SVG path in a box of 300 by 100
}

// plot draws the callers with the largest sums in col. They are ordered by name, so that their
// colors do not change with their ranks.
func plot(points []point, col column) chart {
	c := chart{Points: len(points), Span: time.Second}
	sums, top := map[caller]float64{}, 0.0
	for _, p := range points {
		c.Span = max(c.Span, p.at.Sub(points[0].at))
		for who, v := range p.values[col.Key] {
			sums[who] += v
		}
	}
	busiest := slices.SortedFunc(slices.Values(largest(sums, maxLines)), caller.compare)
	for _, who := range busiest {
		for _, p := range points {
			top = max(top, p.values[col.Key][who])
		}
	}
	for _, who := range busiest {
		s, move := series{Caller: web.Caller{Kind: who.Kind, Name: who.Name}}, "M"
		for _, p := range points {
			if p.values == nil {
				move = "M"
				continue
			}
			v, age := p.values[col.Key][who], points[len(points)-1].at.Sub(p.at)
			// h0 makes a single point visible.
			s.Line += fmt.Sprintf("%s%.1f,%.1fh0", move, 300*(1-age.Seconds()/c.Span.Seconds()), 100*(1-v/top))
			s.Value, move = col.format(v), "L"
		}
		c.Series = append(c.Series, s)
	}
	c.Top, c.Span = col.format(top), c.Span.Round(time.Second)
	return c
}

type callersPart struct {
	Columns          []column
	Sort             column
	Chart            chart
	Rows             []callerRow
	Callers          int
	Counted, Missing []admintypes.UsageMember
}

// shown returns the callers of the table and of the chart.
func (p *callersPart) shown() (callers []*web.Caller) {
	for i := range p.Rows {
		callers = append(callers, &p.Rows[i].Caller)
	}
	for i := range p.Chart.Series {
		callers = append(callers, &p.Chart.Series[i].Caller)
	}
	return callers
}

type callerRow struct {
	Caller web.Caller
	Cells  []string
}

func (h *history) callers(r *web.Request) (web.View, error) {
	ctx, cancel := r.Brief()
	defer cancel()
	u, err := api.ShowUsage.UpTo(adminclient.MaxResponse).Call(ctx, r.Cluster, admintypes.UsageQuery{})
	if err != nil {
		return web.View{}, err
	}
	points := h.add(u, time.Now())
	part := callersPart{Columns: columns(), Callers: len(u.Callers)}
	part.Sort = part.Columns[max(0, slices.IndexFunc(part.Columns, func(c column) bool { return c.Key == r.FormValue("sort") }))]
	part.Chart = plot(points, part.Sort)
	sorted := slices.SortedFunc(slices.Values(u.Callers), func(a, b counters) int {
		return cmp.Or(cmp.Compare(part.Sort.of(b), part.Sort.of(a)), cmp.Compare(a.Name, b.Name))
	})
	for _, c := range sorted[:min(len(sorted), maxRows)] {
		row := callerRow{Caller: web.Caller{Kind: c.Kind, Name: c.Name}}
		for _, col := range part.Columns {
			row.Cells = append(row.Cells, col.format(col.of(c)))
		}
		part.Rows = append(part.Rows, row)
	}
	h.names.Describe(ctx, r, part.shown())
	for _, m := range u.Members {
		if m.Name = cmp.Or(m.Name, m.ID); m.Error != "" {
			part.Missing = append(part.Missing, m)
		} else {
			part.Counted = append(part.Counted, m)
		}
	}
	return web.View{Template: "callers", Data: part, Refresh: pace(len(points))}, nil
}
