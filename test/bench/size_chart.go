package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// The layout of the chart of store sizes, whose three panels share the horizontal axis.
const (
	sizeChartHeight                = 700
	sizePanelHeight, sizePanelStep = 150.0, 200.0
	firstPoint, lastPoint          = plotLeft + 40, plotRight - 100
)

// sizeChart shows the medians of sizeWorkloads.
func (r *results) sizeChart() string {
	stores := sizeWorkloads(r.Keys)
	x := func(store int) float64 {
		return firstPoint + (lastPoint-firstPoint)*float64(store)/float64(len(stores)-1)
	}
	var w canvas
	w.begin(sizeChartHeight, "Cost by the number of keys", "One member, 64 clients, values of 256 B. etcd in plain text, Holdfast with mTLS and encryption at rest.")
	for i, panel := range []struct {
		title       string
		workload    int
		metric      metric
		logarithmic bool
	}{
		{"CPU time per read, µs", 0, cpuTime, false},
		{"CPU time per put, µs", 1, cpuTime, false},
		{"Peak memory during the puts, MiB (logarithmic scale)", 1, memory, true},
	} {
		var theirs, ours []float64
		for _, g := range stores {
			theirs = append(theirs, r.samples(g[panel.workload].name, etcdPlain).median(panel.metric))
			ours = append(ours, r.samples(g[panel.workload].name, holdfast).median(panel.metric))
		}
		both, top := slices.Concat(theirs, ours), plotTop+sizePanelStep*float64(i)
		if slices.Contains(both, 0) {
			return ""
		}
		ticks, share := axis(slices.Min(both), slices.Max(both), panel.logarithmic)
		y := func(v float64) float64 { return top + (1-share(v))*sizePanelHeight }
		w.text(plotLeft, top-12, "start", `<tspan font-weight="bold">`+panel.title+`</tspan>`)
		for _, tick := range ticks {
			fmt.Fprintf(&w, "<path class=\"grid\" d=\"M%g %.1fH%g\"/>\n", plotLeft, y(tick), plotRight)
			w.text(plotLeft-8, y(tick)+4, "end", digits(tick))
		}
		w.curve("etcd", theirs, x, y, func(n int) bool { return theirs[n] >= ours[n] })
		w.curve("Holdfast", ours, x, y, func(n int) bool { return theirs[n] < ours[n] })
	}
	for n, g := range stores {
		w.text(x(n), sizeChartHeight-36, "middle", grouped(g[0].keys))
	}
	w.text((firstPoint+lastPoint)/2, sizeChartHeight-12, "middle", "Keys in the store (logarithmic scale)")
	return w.String() + "</svg>\n"
}

// axis returns round values that enclose the positive values low and high with room for labels, and
// a function that maps that range to [0, 1]. A linear axis starts at zero.
func axis(low, high float64, logarithmic bool) (ticks []float64, share func(float64) float64) {
	if logarithmic {
		from, to := math.Floor(math.Log10(low/1.5)), math.Ceil(math.Log10(high*1.2))
		for power := from; power <= to; power++ {
			ticks = append(ticks, math.Pow10(int(power)))
		}
		return ticks, func(v float64) float64 { return (math.Log10(v) - from) / (to - from) }
	}
	step := math.Pow10(int(math.Floor(math.Log10(high))))
	if high < 2*step {
		step /= 2
	} else if high > 5*step {
		step *= 2
	}
	for n := range int(high*1.1/step) + 2 {
		ticks = append(ticks, float64(n)*step)
	}
	return ticks, func(v float64) float64 { return v / ticks[len(ticks)-1] }
}

// curve draws a server's values. Each label is on the side that faces away from the other server.
func (w *canvas) curve(name string, values []float64, x func(int) float64, y func(float64) float64, above func(int) bool) {
	fmt.Fprintf(w, "<g class=\"%s\" fill=\"currentColor\">\n", strings.ToLower(name))
	var points []string
	for n, v := range values {
		points = append(points, fmt.Sprintf("%.1f,%.1f", x(n), y(v)))
		fmt.Fprintf(w, "<circle cx=\"%.1f\" cy=\"%.1f\" r=\"3.5\"/>\n", x(n), y(v))
		labelY := y(v) + 18
		if above(n) {
			labelY = y(v) - 9
		}
		w.text(x(n), labelY, "middle", `<tspan fill="currentColor">`+digits(v)+`</tspan>`)
		if n == len(values)-1 {
			w.text(x(n)+28, labelY, "start", `<tspan fill="currentColor" font-weight="bold">`+name+`</tspan>`)
		}
	}
	fmt.Fprintf(w, "<polyline fill=\"none\" stroke=\"currentColor\" stroke-width=\"2\" points=\"%s\"/>\n</g>\n", strings.Join(points, " "))
}
