package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// chart returns the SVG image of the results, and its name in the directory of the page. The image
// is empty unless its workloads were measured on both servers.
func (r *results) chart() (file, image string) {
	switch {
	case r.Long:
		return "store-size.svg", r.sizeChart()
	case r.Confined:
		return "", ""
	}
	return "leader-death.svg", r.faultChart()
}

// chartSpan is the least time after the fault that the chart shows.
const chartSpan = 2 * time.Second

// The layout of the chart, which has a panel for each server.
const (
	chartWidth, chartHeight         = 760, 540
	plotLeft, plotRight             = 70.0, 735.0
	plotTop, panelHeight, panelStep = 90.0, 170.0, 225.0
)

// chartStyle has an opaque background in both color schemes, because the theme of a page can differ
// from the scheme that the browser reports to an image.
const chartStyle = `<style>
.back{fill:#fff} text{fill:#1f2328} .grid{stroke:#d0d7de} .fault{stroke:#848d97}
.etcd{color:#b35900} .holdfast{color:#0b62c4}
@media (prefers-color-scheme:dark){
.back{fill:#0d1117} text{fill:#e6edf3} .grid{stroke:#3d444d}
.etcd{color:#f0a050} .holdfast{color:#58a6ff}
}
</style>
`

// canvas is an SVG image in progress.
type canvas struct{ strings.Builder }

func (w *canvas) begin(height int, title, subtitle string) {
	fmt.Fprintf(w, "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"%[1]d\" height=\"%[2]d\" viewBox=\"0 0 %[1]d %[2]d\" font-family=\"sans-serif\" font-size=\"13\">\n", chartWidth, height)
	w.WriteString(chartStyle + "<rect class=\"back\" width=\"100%\" height=\"100%\"/>\n")
	w.text(20, 26, "start", `<tspan font-weight="bold" font-size="15">`+title+`</tspan>`)
	w.text(20, 46, "start", subtitle)
}

func (w *canvas) text(x, y float64, anchor, content string) {
	fmt.Fprintf(w, "<text x=\"%.1f\" y=\"%.1f\" text-anchor=\"%s\">%s</text>\n", x, y, anchor, content)
}

// faultChart shows the quiet client's requests around the death of the leader, in each server's
// round with the median pause.
func (r *results) faultChart() string {
	var panels []sample
	first, last, step := millis(-leadIn), millis(chartSpan), millis(quietInterval)
	for _, server := range []string{etcdMTLS, holdfast} {
		all := r.samples(chartedWorkload, server)
		slices.SortStableFunc(all, func(x, y sample) int { return cmp.Compare(x.Pause, y.Pause) })
		if len(all) == 0 || all[len(all)/2].Trace == nil {
			return ""
		}
		s := all[len(all)/2]
		panels, last = append(panels, s), max(last, s.Trace.Start+step*float64(len(s.Trace.Latencies)))
	}
	var w canvas
	w.begin(chartHeight, "Latency of each put while the leader is killed",
		"Three members, 100 puts per second, logarithmic scale. A dot is a success, and a cross is a failure.")
	w.text((plotLeft+plotRight)/2, chartHeight-12, "middle", "Time at which the put was sent, relative to the kill")
	x := func(ms float64) float64 { return plotLeft + (ms-first)/(last-first)*(plotRight-plotLeft) }
	for i, name := range []string{"etcd", "Holdfast"} {
		s, top := panels[i], plotTop+panelStep*float64(i)
		y := func(ms float64) float64 { return top + min((4-math.Log10(ms))/4.3, 1)*panelHeight }
		w.text(plotLeft, top-12, "start", fmt.Sprintf(`<tspan font-weight="bold">%s</tspan>: longest pause %s ms, %d failed`, name, digits(s.Pause), len(s.Trace.Failed)))
		for power, label := range []string{"1 ms", "10 ms", "100 ms", "1 s", "10 s"} {
			fmt.Fprintf(&w, "<path class=\"grid\" d=\"M%g %.1fH%g\"/>\n", plotLeft, y(math.Pow10(power)), plotRight)
			w.text(plotLeft-8, y(math.Pow10(power))+4, "end", label)
		}
		for ms, class := 0.0, "fault"; ms <= last; ms, class = ms+500, "grid" {
			fmt.Fprintf(&w, "<path class=\"%s\" d=\"M%.1f %gv%g\"/>\n", class, x(ms), top, panelHeight)
			w.text(x(ms), top+panelHeight+16, "middle", fmt.Sprintf("%g s", ms/1e3))
		}
		var dots, crosses strings.Builder
		for n, latency := range s.Trace.Latencies {
			switch due := s.Trace.Start + step*float64(n); {
			case due < first:
			case slices.Contains(s.Trace.Failed, n):
				fmt.Fprintf(&crosses, "M%.1f %.1fm-3 -3l6 6m0 -6l-6 6", x(due), y(latency))
			default:
				fmt.Fprintf(&dots, "M%.1f %.1fh.01", x(due), y(latency))
			}
		}
		fmt.Fprintf(&w, "<g class=\"%s\" stroke=\"currentColor\" stroke-linecap=\"round\">\n<path stroke-width=\"3.5\" d=\"%s\"/>\n<path stroke-width=\".8\" d=\"%s\"/>\n</g>\n", strings.ToLower(name), &dots, &crosses)
	}
	return w.String() + "</svg>\n"
}
