package overview

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/console/web"
)

// The size of a plot in the units of its viewBox. The browser stretches it.
const (
	plotWidth  = 300
	plotHeight = 100
)

type chartsPart struct {
	Member string
	Points int
	Span   time.Duration
	Charts []chart
}

type chart struct {
	Title, Help string
	Top         string // label of the upper edge; the lower edge is zero
	Note        string // shown in the plot if it has no line
	Series      []series
}

type series struct {
	Name, Value string
	Line, Area  string // SVG paths
}

// measure derives a value from two consecutive samples. It returns NaN if the interval has no value.
type measure struct {
	name string
	of   func(a, b sample) float64
}

func (s *section) charts(r *web.Request) (web.View, error) {
	ctx, cancel := r.Brief()
	defer cancel()
	latest, err := s.sample.recent(ctx, s.history.pace()*3/4, func(ctx context.Context) (sample, error) {
		text, _, err := r.Cluster.Get(ctx, "/metrics")
		if err != nil {
			return sample{}, err
		}
		at := time.Now()
		one, err := parseSample(text)
		one.at = at
		return one, err
	})
	if p := web.ProblemOf(err); p != nil && p.State != "unavailable" {
		return web.View{Template: "absent", Data: absent{"Charts", p}, Refresh: time.Minute}, nil
	} else if err != nil {
		return web.View{}, err // the browser keeps the charts and tries again
	}
	part := chartsOf(s.history.add(latest))
	if status, err := s.currentStatus(r, time.Minute); err == nil {
		for _, m := range status.Members {
			if m.ID == part.Member && m.Name != "" {
				part.Member = m.Name
			}
		}
	}
	return web.View{Template: "charts", Data: part, Refresh: s.history.pace()}, nil
}

// absent is the data of the template "absent", which replaces a part.
type absent struct {
	What    string
	Problem *web.Problem
}

// chartsOf draws the samples, of which there is at least one.
func chartsOf(samples []sample) chartsPart {
	last := samples[len(samples)-1]
	rate := func(name string, counter func(sample) float64) measure {
		return measure{name, func(a, b sample) float64 { return (counter(b) - counter(a)) / b.at.Sub(a.at).Seconds() }}
	}
	mean := func(name string, of func(sample) timing) measure {
		return measure{name, func(a, b sample) float64 { return (of(b).seconds - of(a).seconds) / (of(b).count - of(a).count) }}
	}
	requests := plot(samples, 1, formatRate,
		rate("etcd API", func(s sample) float64 { return s.requests }), rate("log entries", func(s sample) float64 { return s.entries }))
	requests.Title = "Requests per second"
	requests.Help = "The etcd API requests that this member received, and the Raft log entries of the cluster. An entry is a batch of writes from any API."

	sync := mean("log sync", func(s sample) timing { return s.sync })
	var latency chart
	if last.detailed {
		latency = plot(samples, 0.001, formatSeconds, mean("etcd API", func(s sample) timing { return s.handling }), sync)
		latency.Title, latency.Help = "Request latency", "The mean duration of etcd API requests, and of syncing the Raft log to disk."
	} else {
		latency = plot(samples, 0.001, formatSeconds, sync, mean("apply", func(s sample) timing { return s.apply }))
		latency.Title, latency.Help = "Write latency", "The mean time that this member takes to sync a batch of writes to disk, and to apply it."
	}
	if len(samples) > 1 && latency.Series[0].Line == "" && latency.Series[1].Line == "" {
		latency.Note = "No writes in this period"
		if last.sync.count > 0 {
			latency.Note += "; earlier syncs averaged " + formatSeconds(last.sync.seconds/last.sync.count)
		}
	}

	size := plot(samples, 1000, formatSize,
		measure{"in use", func(_, b sample) float64 { return b.inUse }}, measure{"on disk", func(_, b sample) float64 { return b.onDisk }})
	size.Title, size.Help = "Store size", "The size that counts toward the quota, and the size of all data on this member's disk."
	size.Series[0].Value, size.Series[1].Value = formatSize(last.inUse), formatSize(last.onDisk)
	if last.quota > 0 {
		size.Help += " The quota is " + formatSize(last.quota) + "."
	}
	return chartsPart{
		Member: last.member, Points: len(samples) - 1, Charts: []chart{requests, latency, size},
		Span: max(last.at.Sub(samples[min(1, len(samples)-1)].at).Round(time.Second), time.Second),
	}
}

// point is a value at a position between 0 and 1.
type point struct{ x, value float64 }

// plot draws the measures on one axis, which reaches at least the value least.
func plot(samples []sample, least float64, format func(float64) string, measures ...measure) (c chart) {
	lines, top := make([][][]point, len(measures)), least
	for i, m := range measures {
		lines[i] = runsOf(samples, m)
		for _, run := range lines[i] {
			for _, p := range run {
				top = max(top, p.value)
			}
		}
	}
	top = roundUp(top * 1.05)
	c.Top = format(top)
	for i, m := range measures {
		s := series{Name: m.name, Value: "–"}
		for _, run := range lines[i] {
			var path strings.Builder
			for _, p := range run {
				fmt.Fprintf(&path, "%.1f,%.1f ", p.x*plotWidth, plotHeight*(1-p.value/top))
			}
			s.Line += "M" + path.String() + "h0" // h0 makes a single point visible
			s.Area += fmt.Sprintf("M%sV%dH%.1fz", path.String(), plotHeight, run[0].x*plotWidth)
			s.Value = format(run[len(run)-1].value)
		}
		c.Series = append(c.Series, s)
	}
	return c
}

// runsOf returns the points of a measure. A restart of the member begins a new run.
func runsOf(samples []sample, m measure) (runs [][]point) {
	broken := true
	for i := 1; i < len(samples); i++ {
		a, b := samples[i-1], samples[i]
		if !b.continues(a) {
			broken = true
			continue
		}
		p := point{x: 1, value: m.of(a, b)}
		if math.IsNaN(p.value) || math.IsInf(p.value, 0) || p.value < 0 {
			continue
		}
		if span := samples[len(samples)-1].at.Sub(samples[1].at); span > 0 {
			p.x = float64(b.at.Sub(samples[1].at)) / float64(span)
		}
		if broken {
			runs, broken = append(runs, nil), false
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], p)
	}
	return runs
}

// roundUp returns the next round number for the end of an axis.
func roundUp(v float64) float64 {
	unit := math.Pow(10, math.Floor(math.Log10(v)))
	for _, step := range []float64{1, 2, 3, 4, 6, 8} {
		if step*unit >= v {
			return step * unit
		}
	}
	return 10 * unit
}

func formatRate(v float64) string {
	if v >= 10 {
		return web.Count(int64(math.Round(v)))
	}
	return strconv.FormatFloat(math.Round(v*10)/10, 'f', -1, 64)
}

func formatSeconds(v float64) string {
	switch {
	case v >= 1:
		return formatRate(v) + " s"
	case v >= 0.001:
		return formatRate(v*1e3) + " ms"
	}
	return strconv.FormatFloat(math.Round(v*1e5)/100, 'f', -1, 64) + " ms"
}

func formatSize(v float64) string { return userfile.BinarySize(int64(math.Round(v))) }
