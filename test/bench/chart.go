package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// chartFile is the name of the chart, which is in the directory of the page.
const chartFile = "put-cpu.svg"

// The size of the chart, and the edges of its plot area.
const (
	chartWidth, chartHeight = 760, 480
	plotLeft, plotRight     = 100.0, 730.0
	plotTop, plotBottom     = 80.0, 390.0
)

// chartStyle has an opaque background in both color schemes, because the theme of a page can differ
// from the scheme that the browser reports to an image.
const chartStyle = `<style>
.back{fill:#fff} text{fill:#1f2328} .grid{stroke:#d0d7de} .minor{stroke-opacity:.35}
.etcd{color:#b35900} .holdfast{color:#0b62c4}
@media (prefers-color-scheme:dark){
.back{fill:#0d1117} text{fill:#e6edf3} .grid{stroke:#3d444d}
.etcd{color:#f0a050} .holdfast{color:#58a6ff}
}
</style>
`

// chartSeries lists the lines of the chart. They differ in shape as well as in color.
var chartSeries = []struct{ server, label, class, dashes, marker string }{
	{etcdPlain, "etcd, plain text", "etcd", "none", "m-4 -4h8v8h-8z"},
	{etcdSplit, "etcd, mTLS", "etcd", "5 4", "m0 -5l5 9h-10z"},
	{holdfast, "Holdfast, mTLS, encrypted at rest", "holdfast", "none", "m0 -6l6 6l-6 6l-6 -6z"},
}

// chart returns an SVG image of CPU time per put against value size, with logarithmic axes. The
// result is empty unless at least two sizes were measured on all servers of the chart.
func (r *results) chart() string {
	var loads []workload
	var all []float64
	for _, load := range r.workloads() {
		var values []float64
		for _, s := range chartSeries {
			values = append(values, r.median(load, s.server, cpuTime))
		}
		if load.charted && slices.Min(values) > 0 {
			loads, all = append(loads, load), append(all, values...)
		}
	}
	if len(loads) < 2 {
		return ""
	}
	// The vertical axis extends a little beyond the values.
	low, high := math.Log10(slices.Min(all))-0.15, math.Log10(slices.Max(all))+0.15
	y := func(v float64) float64 { return plotBottom - (math.Log10(v)-low)/(high-low)*(plotBottom-plotTop) }
	first, last := math.Log2(float64(loads[0].size))-0.5, math.Log2(float64(loads[len(loads)-1].size))+0.5
	x := func(w workload) float64 {
		return plotLeft + (math.Log2(float64(w.size))-first)/(last-first)*(plotRight-plotLeft)
	}
	var w strings.Builder
	text := func(x, y float64, anchor, content string) {
		fmt.Fprintf(&w, "<text x=\"%.1f\" y=\"%.1f\" text-anchor=\"%s\">%s</text>\n", x, y, anchor, content)
	}
	fmt.Fprintf(&w, "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"%[1]d\" height=\"%[2]d\" viewBox=\"0 0 %[1]d %[2]d\" font-family=\"sans-serif\" font-size=\"13\">\n", chartWidth, chartHeight)
	fmt.Fprint(&w, chartStyle+"<rect class=\"back\" width=\"100%\" height=\"100%\"/>\n")
	text(20, 28, "start", `<tspan font-weight="bold" font-size="15">Server CPU time per put</tspan> (logarithmic axes; lower is better)`)
	for decade := math.Floor(low); decade < high; decade++ {
		for step := 1.0; step < 10; step++ {
			v, class := step*math.Pow(10, decade), "grid minor"
			if y(v) < plotTop || y(v) > plotBottom {
				continue
			}
			if step == 1 || step == 2 || step == 5 {
				class = "grid"
				text(plotLeft-8, y(v)+4, "end", grouped(int(math.Round(v)))+" µs")
			}
			fmt.Fprintf(&w, "<path class=\"%s\" d=\"M%g %.1fH%g\"/>\n", class, plotLeft, y(v), plotRight)
		}
	}
	for i, name := range []string{"value size", "clients", "ratio"} {
		text(20, plotBottom+20+18*float64(i), "start", name)
	}
	text(20, chartHeight-8, "start", `<tspan font-size="11">The ratio is Holdfast's CPU time divided by that of etcd in plain text.</tspan>`)
	for _, load := range loads {
		fmt.Fprintf(&w, "<path class=\"grid\" d=\"M%.1f %gV%g\"/>\n", x(load), plotTop, plotBottom)
		for i, label := range []string{byteSize(load.size), grouped(load.clients), decimals(ratio(r.median(load, holdfast, cpuTime), r.median(load, etcdPlain, cpuTime)))} {
			text(x(load), plotBottom+20+18*float64(i), "middle", label)
		}
	}
	for i, s := range chartSeries {
		legend := plotLeft + 170*float64(i)
		path, markers := fmt.Sprintf("M%g 56h36", legend), fmt.Sprintf("M%g 56%s", legend+18, s.marker)
		command := "M"
		for _, load := range loads {
			point := fmt.Sprintf("%.1f %.1f", x(load), y(r.median(load, s.server, cpuTime)))
			path, markers, command = path+command+point, markers+"M"+point+s.marker, "L"
		}
		fmt.Fprintf(&w, "<path class=\"%s\" d=\"%s\" fill=\"none\" stroke=\"currentColor\" stroke-width=\"2\" stroke-dasharray=\"%s\"/>\n", s.class, path, s.dashes)
		fmt.Fprintf(&w, "<path class=\"%s\" d=\"%s\" fill=\"currentColor\"/>\n", s.class, markers)
		text(legend+44, 60, "start", s.label)
	}
	return w.String() + "</svg>\n"
}
