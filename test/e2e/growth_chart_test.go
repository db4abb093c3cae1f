package e2e

import (
	"fmt"
	"strconv"
	"strings"
)

// panel is one chart of a figure over the number of keys.
type panel struct {
	title string
	aim   float64 // 0: none is drawn
	lines []chartLine
}

type chartLine struct {
	name string
	of   func(grown) float64
}

const panelWidth, panelHeight = 400, 230

// growthChart draws all figures as SVG.
func growthChart(all []grown) string {
	panels := []panel{
		{"Start after kill -9, ms", 2000, []chartLine{{"", func(g grown) float64 { return float64(g.start.Milliseconds()) }}}},
		{"Highest memory, MiB", 381, []chartLine{{"", func(g grown) float64 { return float64(g.memory >> 20) }}}},
		{"CPU for a read, µs", 0, []chartLine{{"any key", func(g grown) float64 { return g.read }}, {"few keys", func(g grown) float64 { return g.hotRead }}}},
		{"CPU for a put, µs", 0, []chartLine{{"any key", func(g grown) float64 { return g.put }}, {"few keys", func(g grown) float64 { return g.hotPut }}}},
		{"CPU for a page of 500, µs", 0, []chartLine{{"", func(g grown) float64 { return g.page }}}},
		{"Data directory, times the bytes of keys and values", 1.5, []chartLine{{"", func(g grown) float64 { return g.disk }}}},
	}
	var w strings.Builder
	fmt.Fprintf(&w, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">`+"\n", 2*panelWidth, len(panels)/2*panelHeight)
	w.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	for i, p := range panels {
		fmt.Fprintf(&w, `<g transform="translate(%d %d)">`+"\n", i%2*panelWidth, i/2*panelHeight)
		p.draw(&w, all)
		w.WriteString("</g>\n")
	}
	return w.String() + "</svg>\n"
}

func (p panel) draw(w *strings.Builder, all []grown) {
	const left, right, top, bottom = 50, panelWidth - 80, 50, panelHeight - 45
	text := func(x, y float64, anchor, color, text string) {
		fmt.Fprintf(w, `<text x="%.0f" y="%.0f" text-anchor="%s" fill="%s">%s</text>`+"\n", x, y, anchor, color, text)
	}
	most := p.aim
	for _, l := range p.lines {
		for _, g := range all {
			most = max(most, l.of(g))
		}
	}
	x := func(i int) float64 { return left + float64((right-left)*i)/float64(max(len(all)-1, 1)) }
	y := func(v float64) float64 { return bottom - (bottom-top)*v/most }
	fmt.Fprintf(w, `<text x="20" y="22" font-weight="bold">%s</text>`+"\n", p.title)
	fmt.Fprintf(w, `<path d="M%d %dH%d" stroke="#555"/>`+"\n", left, bottom, right)
	text(left-10, bottom+4, "end", "#555", "0")
	for i, g := range all {
		text(x(i), bottom+18, "middle", "#555", thousands(g.keys))
	}
	text(right+40, bottom+18, "start", "#555", "keys")
	if p.aim > 0 {
		fmt.Fprintf(w, `<path d="M%d %.0fH%d" stroke="#999" stroke-dasharray="4"/>`+"\n", left, y(p.aim), right)
		text(right+20, y(p.aim)+4, "start", "#777", fmt.Sprintf("aim %.4g", p.aim))
	}
	for n, l := range p.lines {
		color, shift, points := []string{"#1f5fa8", "#b35900"}[n], 0.0, ""
		for i, g := range all {
			v := l.of(g)
			points += fmt.Sprintf("%.0f,%.0f ", x(i), y(v))
			if shift = -10; v < p.lines[len(p.lines)-1-n].of(g) { // the smaller number stands below
				shift = 16
			}
			label := fmt.Sprintf("%.0f", v)
			if v < 10 {
				label = fmt.Sprintf("%.2f", v)
			}
			text(x(i), y(v)+shift, "middle", color, label)
		}
		fmt.Fprintf(w, `<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`+"\n", points, color)
		if l.name != "" {
			text(right+20, y(l.of(all[len(all)-1]))+shift/2, "start", color, l.name)
		}
	}
}

// thousands writes a number with commas.
func thousands(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", thousands(n/1000), n%1000)
}
