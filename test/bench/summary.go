package main

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// latencyTarget is the highest acceptable ratio of Holdfast's p99 and p99.9 to the best baseline.
const latencyTarget = 1.2

// metric extracts a figure from a sample. Zero means that the figure was not measured.
type metric func(sample) float64

func cpuTime(s sample) float64   { return s.CPU }
func perSecond(s sample) float64 { return s.PerSecond }
func p50(s sample) float64       { return s.P50 }
func p99(s sample) float64       { return s.P99 }
func p999(s sample) float64      { return s.P999 }
func memory(s sample) float64    { return s.MiB }
func written(s sample) float64   { return s.Written }

func (r *results) workloads() []workload { return slices.Concat(r.groups()...) }

// values returns a figure of every round, in ascending order.
func (r *results) values(w workload, server string, m metric) (all []float64) {
	for _, s := range r.Samples {
		if s.Workload == w.name && s.Server == server {
			all = append(all, m(s))
		}
	}
	slices.Sort(all)
	return all
}

// median returns the median over the rounds, or 0 if there is no sample.
func (r *results) median(w workload, server string, m metric) float64 {
	v := r.values(w, server, m)
	if len(v) == 0 {
		return 0
	}
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}

// best returns the lowest median among the configurations of etcd or Consul, or 0 if there is none.
func (r *results) best(w workload, m metric) (lowest float64) {
	for _, server := range []string{etcdPlain, etcdMTLS, etcdSplit, consul} {
		if v := r.median(w, server, m); v > 0 && (lowest == 0 || v < lowest) {
			lowest = v
		}
	}
	return lowest
}

// ratio returns ours divided by theirs, or 0 if either is missing. The result is rounded up to two
// decimals, so that a missed target never looks as if it was met.
func ratio(ours, theirs float64) float64 {
	if ours == 0 || theirs == 0 {
		return 0
	}
	return math.Ceil(ours/theirs*100-1e-9) / 100
}

const met, missed, notMeasured, invalid = "met", "**missed**", "not measured", "**requests failed**"

// verdict compares the ratios of a workload with a target. Failed requests invalidate the ratios.
func (r *results) verdict(w workload, target float64, ratios ...float64) string {
	switch {
	case slices.ContainsFunc(r.Samples, func(s sample) bool { return s.Workload == w.name && s.Failed > 0 }):
		return invalid
	case slices.Min(ratios) == 0:
		return notMeasured
	case slices.Max(ratios) > target:
		return missed
	}
	return met
}

// section returns the generated section of the page.
func (r *results) section() string {
	if len(r.Samples) == 0 {
		return fmt.Sprintf("These workloads are not measured yet. Run `make %s` to fill in this section.\n", r.target())
	}
	var w strings.Builder
	fmt.Fprint(&w, "| Condition | Value |\n|---|---|\n")
	for _, c := range r.Conditions {
		line(&w, c[0], c[1])
	}
	r.targets(&w)
	r.cpuTable(&w)
	r.latencies(&w)
	r.resources(&w)
	r.mixLatencies(&w)
	r.heading(&w, "Workloads")
	for _, load := range r.workloads() {
		fmt.Fprintf(&w, "- **%s** (`%s`): %s\n", load.label, load.name, load.description)
	}
	r.failures(&w)
	return w.String()
}

// heading starts a subsection. The two sections of the page must not have the same headings.
func (r *results) heading(w *strings.Builder, title string) {
	if r.Long {
		title += " (long runs)"
	}
	fmt.Fprintf(w, "\n### %s\n\n", title)
}

func line(w *strings.Builder, cells ...string) {
	fmt.Fprintf(w, "| %s |\n", strings.Join(cells, " | "))
}

// header starts a table whose first column holds text and whose other columns hold figures.
func header(w *strings.Builder, cells ...string) {
	line(w, cells...)
	fmt.Fprintf(w, "|---|%s\n", strings.Repeat("---:|", len(cells)-1))
}

func (r *results) targets(w *strings.Builder) {
	var rows strings.Builder
	var verdicts []string
	add := func(load workload, figure string, m metric, g goal) {
		if g.target == 0 {
			return
		}
		baseline, server := load.pair()
		theirs, ours := r.median(load, baseline, m), r.median(load, server, m)
		verdict := r.verdict(load, g.target, ratio(ours, theirs))
		verdicts = append(verdicts, verdict)
		line(&rows, load.label+": "+figure, digits(theirs), digits(ours), decimals(ratio(ours, theirs)), decimals(g.target), decimals(g.stretch), verdict)
	}
	for _, load := range r.workloads() {
		if load.command == idle {
			add(load, "CPU µs per second", cpuTime, load.cpu)
			add(load, "MiB", memory, load.memory)
			continue
		}
		add(load, "CPU µs", cpuTime, load.cpu)
		add(load, "peak MiB", memory, load.memory)
	}
	r.heading(w, "Targets")
	fmt.Fprintf(w, "The ratio is Holdfast's value divided by the baseline, so lower is better. The baseline is etcd in plain text, or Consul %s for a Consul workload. %s\n\n", consulVersion, tally(verdicts))
	header(w, "Workload", "Baseline", "Holdfast", "Ratio", "Target", "Stretch goal", "Result")
	w.WriteString(rows.String())
}

func tally(verdicts []string) string {
	n := len(verdicts)
	return fmt.Sprintf("Holdfast meets %d of these %d targets.", len(slices.DeleteFunc(verdicts, func(v string) bool { return v != met })), n)
}

// columns returns the servers of the etcd API that have samples.
func (r *results) columns() []string {
	return slices.DeleteFunc(slices.Clone(serverNames), func(server string) bool {
		return server == consul || server == holdfastAgent || !slices.ContainsFunc(r.Samples, func(s sample) bool { return s.Server == server })
	})
}

// byServer writes a table with a row for each measured etcd workload and a column for each server.
// last, if not nil, returns the cells of the additional columns.
func (r *results) byServer(w *strings.Builder, cell func(workload, string) string, last func(workload) []string, lastHeads ...string) {
	heads := []string{"Workload"}
	for _, server := range r.columns() {
		heads = append(heads, labels[server])
	}
	header(w, append(heads, lastHeads...)...)
	for _, load := range r.workloads() {
		if load.againstConsul() || load.command == idle || !slices.ContainsFunc(r.Samples, func(s sample) bool { return s.Workload == load.name }) {
			continue
		}
		cells := []string{load.label}
		for _, server := range r.columns() {
			cells = append(cells, cell(load, server))
		}
		if last != nil {
			cells = append(cells, last(load)...)
		}
		line(w, cells...)
	}
}

// spread formats the median CPU time, with the range if there is more than one round.
func (r *results) spread(load workload, server string) string {
	text := digits(r.median(load, server, cpuTime))
	if v := r.values(load, server, cpuTime); len(v) > 1 {
		text += fmt.Sprintf(" (%s to %s)", digits(v[0]), digits(v[len(v)-1]))
	}
	return text
}

func (r *results) cpuTable(w *strings.Builder) {
	r.heading(w, "Server CPU time per request")
	if r.chart() != "" {
		fmt.Fprintf(w, "![Server CPU time per put by value size, for etcd and Holdfast](%s)\n\n", chartFile)
	}
	fmt.Fprint(w, "Cells show the median in µs. Parentheses show the range over the rounds.\n\n")
	r.byServer(w, r.spread, func(load workload) []string {
		return []string{decimals(ratio(r.median(load, holdfast, cpuTime), r.median(load, etcdPlain, cpuTime))), strconv.Itoa(len(r.values(load, holdfast, cpuTime)))}
	}, "Ratio to plain text", "Rounds")
}

func (r *results) latencies(w *strings.Builder) {
	var rows strings.Builder
	var verdicts []string
	for _, load := range r.workloads() {
		_, server := load.pair()
		if r.median(load, server, p99) == 0 {
			continue
		}
		cells, ratios := []string{load.label}, []float64{}
		for _, m := range []metric{p99, p999} {
			theirs, ours := r.best(load, m), r.median(load, server, m)
			cells, ratios = append(cells, digits(theirs), digits(ours), decimals(ratio(ours, theirs))), append(ratios, ratio(ours, theirs))
		}
		verdict := r.verdict(load, latencyTarget, ratios...)
		verdicts = append(verdicts, verdict)
		line(&rows, append(cells, verdict)...)
	}
	r.heading(w, "Tail latency")
	fmt.Fprintf(w, "Latencies are in ms. The baseline is the lowest latency of any etcd configuration, including plain text, or the latency of Consul. The target is a ratio of at most %g at both percentiles. %s\n\n", latencyTarget, tally(verdicts))
	header(w, "Workload", "Baseline p99", "Holdfast p99", "Ratio", "Baseline p99.9", "Holdfast p99.9", "Ratio", "Result")
	w.WriteString(rows.String())
}

func (r *results) resources(w *strings.Builder) {
	r.heading(w, "Throughput, memory and disk writes")
	fmt.Fprint(w, "Cells show requests per second / peak MiB of the largest member / bytes that all members write per byte of key and value.\n\n")
	r.byServer(w, func(load workload, server string) string {
		return digits(r.median(load, server, perSecond)) + " / " + digits(r.median(load, server, memory)) + " / " + digits(r.median(load, server, written))
	}, nil)
}

// mixLatencies writes the latency of each kind of request in the Kubernetes mix.
func (r *results) mixLatencies(w *strings.Builder) {
	i := slices.IndexFunc(r.Samples, func(s sample) bool { return len(s.SeriesP99) > 0 })
	if i < 0 {
		return
	}
	r.heading(w, "Latency in the Kubernetes mix")
	heads := []string{"p99 in ms"}
	for _, server := range r.columns() {
		heads = append(heads, labels[server])
	}
	header(w, heads...)
	for _, series := range slices.Sorted(maps.Keys(r.Samples[i].SeriesP99)) {
		cells := []string{series}
		for _, server := range r.columns() {
			cells = append(cells, digits(r.median(workload{name: r.Samples[i].Workload}, server, func(s sample) float64 { return s.SeriesP99[series] })))
		}
		line(w, cells...)
	}
}

// failures lists the failed requests and the notes, because the figures would mislead without them.
func (r *results) failures(w *strings.Builder) {
	var lines []string
	for _, s := range r.Samples {
		for kind, n := range s.Failures {
			lines = append(lines, fmt.Sprintf("- `%s`, %s, round %d: %d times %s\n", s.Workload, labels[s.Server], s.Round, n, kind))
		}
	}
	slices.Sort(lines)
	if len(lines) > 0 {
		fmt.Fprintf(w, "\nThese requests failed and are excluded from the latency figures:\n\n%s", strings.Join(lines, ""))
	} else if len(r.Notes) == 0 {
		fmt.Fprint(w, "\nNo request failed.\n")
	}
	for _, note := range r.Notes {
		fmt.Fprintf(w, "\n%s\n", note)
	}
}

// details returns a table of all medians, including the figures that the page omits.
func (r *results) details() string {
	var w strings.Builder
	header(&w, "Workload", "Server", "CPU µs", "Per second", "p50 ms", "p99 ms", "p99.9 ms", "MiB", "Write amplification")
	for _, load := range r.workloads() {
		for _, server := range serverNames {
			if len(r.values(load, server, cpuTime)) == 0 {
				continue
			}
			cells := []string{load.name, server, r.spread(load, server)}
			for _, m := range []metric{perSecond, p50, p99, p999, memory, written} {
				cells = append(cells, digits(r.median(load, server, m)))
			}
			line(&w, cells...)
		}
	}
	return w.String()
}

// digits formats v with at least three significant digits, or as a dash if it was not measured.
func digits(v float64) string {
	switch {
	case v == 0:
		return "-"
	case v >= 100:
		return grouped(int(math.Round(v)))
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	case v >= 1:
		return fmt.Sprintf("%.2f", v)
	}
	return fmt.Sprintf("%.3f", v)
}

// decimals formats a ratio.
func decimals(v float64) string {
	if v == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f", v)
}
