package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// metric extracts a figure from a sample.
type metric func(sample) float64

func cpuTime(s sample) float64         { return s.CPU }
func perSecond(s sample) float64       { return s.PerSecond }
func p50(s sample) float64             { return s.P50 }
func p99(s sample) float64             { return s.P99 }
func p999(s sample) float64            { return s.P999 }
func memory(s sample) float64          { return s.MiB }
func written(s sample) float64         { return s.Written }
func seconds(s sample) float64         { return s.Seconds }
func longestPause(s sample) float64    { return s.Pause }
func slowest(s sample) float64         { return s.Slowest }
func failedAtLeader(s sample) float64  { return float64(s.FailedAtLeader) }
func failedElsewhere(s sample) float64 { return float64(s.FailedElsewhere) }
func failedAnywhere(s sample) float64  { return failedAtLeader(s) + failedElsewhere(s) }
func diskPerLogical(s sample) float64  { return ratio(s.DiskMiB, s.LogicalMiB) }
func cpuSeconds(s sample) float64      { return s.CPUSeconds }
func recovery(s sample) float64        { return s.Recovery }
func failedQuiet(s sample) float64     { return float64(s.FailedQuiet) }
func elections(s sample) float64       { return float64(s.Elections) }
func lostLeases(s sample) float64      { return float64(s.LostLeases) }
func exited(s sample) float64          { return float64(s.Exited) }
func answers(s sample) float64         { return float64(s.Answers) }
func answerRate(s sample) float64      { return quotient(answers(s), s.Seconds) }
func hashShare(s sample) float64       { return quotient(answerRate(s), s.HashRate) }

// quotient returns 0 for a sample without figures.
func quotient(x, y float64) float64 {
	if y == 0 {
		return 0
	}
	return x / y
}

// row is a row of a table.
type row struct {
	label  string
	metric metric
	target target
}

// target is a condition on Holdfast's figures. The zero value means that there is none.
type target struct {
	text     string
	met      func(ours, theirs rounds, m metric) bool
	absolute bool // whether it can be judged without a rival
}

func ratioAtMost(limit float64) target {
	return target{decimals(limit), func(ours, theirs rounds, m metric) bool { return ratio(ours.median(m), theirs.median(m)) <= limit }, false}
}

func ratioAtLeast(limit float64) target {
	return target{"ratio of at least " + digits(limit), func(ours, theirs rounds, m metric) bool { return ours.median(m) >= limit*max(theirs.median(m), 1) }, false}
}

func atMost(limit float64) target {
	return target{"at most " + digits(limit), func(ours, _ rounds, m metric) bool { return ours.median(m) <= limit }, true}
}

func atLeast(limit float64) target {
	return target{"at least " + digits(limit), func(ours, _ rounds, m metric) bool { return ours.median(m) >= limit }, true}
}

func alwaysAtLeast(limit float64) target {
	return target{digits(limit) + " in every round", func(ours, _ rounds, m metric) bool { return slices.Min(ours.values(m)) >= limit }, true}
}

func alwaysAtMost(limit float64) target {
	return target{fmt.Sprintf("%g in every round", limit), func(ours, _ rounds, m metric) bool { return slices.Max(ours.values(m)) <= limit }, true}
}

func pausePlus(ms float64) target {
	return target{fmt.Sprintf("pause + %g ms", ms), func(ours, _ rounds, m metric) bool {
		return ours.median(func(s sample) float64 { return m(s) - s.Pause }) <= ms
	}, true}
}

// rounds holds the completed samples of one workload on one server.
type rounds []sample

func (r *results) samples(name, server string) rounds {
	return slices.DeleteFunc(slices.Clone(r.Samples), func(s sample) bool { return s.Workload != name || s.Server != server || s.Problem != "" })
}

// values returns a figure of every round, in ascending order.
func (r rounds) values(m metric) (all []float64) {
	for _, s := range r {
		all = append(all, m(s))
	}
	slices.Sort(all)
	return all
}

// median returns the median of a figure, or 0 if there is no sample.
func (r rounds) median(m metric) float64 {
	v := r.values(m)
	if len(v) == 0 {
		return 0
	}
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}

// spread formats the median, with the range if the rounds differ.
func (r rounds) spread(m metric) string {
	switch v := r.values(m); {
	case len(v) == 0:
		return ""
	case v[0] == v[len(v)-1]:
		return digits(v[0])
	default:
		return fmt.Sprintf("%s (%s to %s)", digits(r.median(m)), digits(v[0]), digits(v[len(v)-1]))
	}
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

// verdict compares a row with its target. Holdfast cannot meet a target by failing requests,
// and the median does not hide a round that missed the target or did not complete.
func (r *results) verdict(w workload, row row) string {
	ours, theirs := r.samples(w.name, holdfast), r.samples(w.name, w.rival)
	switch {
	case row.target.met == nil:
		return ""
	case len(ours) == 0 || len(theirs) == 0 && !row.target.absolute:
		return notMeasured
	case slices.ContainsFunc(ours, func(s sample) bool { return len(s.Failures) > 0 }):
		return invalid
	case !row.target.met(ours, theirs, row.metric):
		return missed
	}
	bad, total := 0, 0
	for _, s := range r.Samples {
		if s.Workload != w.name || s.Server != holdfast || s.Problem != "" && s.Round == 0 { // round 0 is a skipped workload
			continue
		}
		rival := theirs
		if i := slices.IndexFunc(theirs, func(t sample) bool { return t.Round == s.Round }); i >= 0 {
			rival = theirs[i : i+1]
		}
		if total++; s.Problem != "" || !row.target.met(rounds{s}, rival, row.metric) {
			bad++
		}
	}
	if bad > 0 {
		return fmt.Sprintf("met by the median; **missed in %d of %d rounds**", bad, total)
	}
	return met
}

// section returns the generated section of the page.
func (r *results) section() string {
	var w strings.Builder
	r.conditionsTable(&w)
	if r.Confined {
		r.overloadTables(&w)
		r.overloadTargets(&w)
		r.notes(&w)
		return w.String()
	}

	if groups := r.groups(); r.Long {
		r.heading(&w, "Costs")
		r.table(&w, "Workload", "etcd or Consul, plain text", r.workloads())
		r.image(&w, "CPU time per read and per put, and peak memory, by the number of keys, for etcd and Holdfast")
	} else {
		r.heading(&w, "Stalls")
		slices.SortStableFunc(groups[0], func(x, y workload) int { return cmp.Compare(min(x.clients, 1), min(y.clients, 1)) }) // faults first
		r.table(&w, "The quiet client, while", "etcd, mTLS", groups[0])
		r.image(&w, "Latency of each put of the quiet client while the leader is killed, for etcd and Holdfast")
		r.heading(&w, "Costs")
		r.table(&w, "Workload", "etcd or Consul, plain text", slices.DeleteFunc(slices.Concat(groups[1:]...), func(w workload) bool { return w.overload }))
		r.overloadTables(&w)
		r.overloadTargets(&w)
	}
	r.notes(&w)
	r.heading(&w, "Workloads")
	fmt.Fprint(&w, "Workloads with the same cluster number run in this order on the same store.\n\n| Cluster | Name | Load |\n|---|---|---|\n")
	for i, g := range r.groups() {
		for _, load := range g {
			line(&w, strconv.Itoa(i+1), "`"+load.name+"`", load.description)
		}
	}
	return w.String()
}

// report returns the text that a run prints and saves.
func (r *results) report() string {
	var w strings.Builder
	r.conditionsTable(&w)
	return w.String() + "\n" + r.details()
}

func (r *results) conditionsTable(w *strings.Builder) {
	w.WriteString("| Condition | Value |\n|---|---|\n")
	for _, c := range r.Conditions {
		line(w, c[0], c[1])
	}
}

// image shows the chart, if its workloads were measured.
func (r *results) image(w *strings.Builder, description string) {
	if file, chart := r.chart(); chart != "" {
		fmt.Fprintf(w, "\n![%s](%s)\n", description, file)
	}
}

// heading starts a subsection. The sections of the page must not have the same headings.
func (r *results) heading(w *strings.Builder, title string) {
	switch {
	case r.Long:
		title += " (long runs)"
	case r.Confined:
		title += " (confined)"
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

// table writes the rows of the workloads. It has a column for the floor if the first one runs there.
func (r *results) table(w *strings.Builder, subject, rival string, loads []workload) {
	cells := func(all ...string) []string {
		if !loads[0].floor {
			return slices.Delete(all, 4, 5)
		}
		return all
	}
	header(w, cells(subject, rival, "Holdfast", "Ratio", "Floor")...)
	for _, load := range loads {
		ours, theirs, lowest := r.samples(load.name, holdfast), r.samples(load.name, load.rival), r.samples(load.name, floor)
		label := load.label
		for _, row := range load.rows {
			m := row.metric
			line(w, cells(label+": "+row.label, theirs.spread(m), ours.spread(m), decimals(ratio(ours.median(m), theirs.median(m))),
				decimals(ratio(lowest.median(m), theirs.median(m))))...)
			label = "the same"
		}
	}
}

// targets returns the table of targets for docs/development/performance.md.
func (r *results) targets() string {
	var w strings.Builder
	header(&w, "Workload", "Target", "Result")
	for _, load := range r.workloads() {
		for _, row := range load.rows {
			if row.target.met != nil && !load.overload { // overloadTargets shows these
				line(&w, load.label+": "+row.label, row.target.text, r.verdict(load, row))
			}
		}
	}
	return w.String()
}

// highlights returns the tables of the README.
func (r *results) highlights() string {
	var w strings.Builder
	add := func(label, name string, m metric, unit string) {
		loads := r.workloads()
		rival := loads[slices.IndexFunc(loads, func(w workload) bool { return w.name == name })].rival
		if ours, theirs := r.samples(name, holdfast), r.samples(name, rival); len(ours) > 0 && len(theirs) > 0 {
			line(&w, label+", "+unit, ours.spread(m), theirs.spread(m))
		}
	}
	if r.Long {
		header(&w, "Large stores and catalogs", "Holdfast", "etcd or Consul (plaintext)")
		add("CPU per update among a million keys", "million-put", cpuTime, "µs")
		add("CPU per read among ten million keys", "many-keys-get", cpuTime, "µs")
		add("CPU per put among ten million keys", "many-keys-put", cpuTime, "µs")
		add("Peak memory with ten million keys", "many-keys-put", memory, "MiB")
		add("CPU per DNS query among 25,000 instances", "catalog-dns", cpuTime, "µs")
		return w.String()
	}
	header(&w, "Three members with mutual TLS", "Holdfast", "etcd")
	add("Longest pause when the leader is killed", "leader-killed", longestPause, "ms")
	add("Slowest put through a follower when the leader freezes", "leader-frozen", slowest, "ms")
	add("p99 of a quiet client beside 2,000 writers", "neighbors-256", p99, "ms")
	w.WriteString("\n")
	header(&w, "p99 of a quiet client under overload", "Holdfast", "etcd or Consul")
	for _, load := range r.workloads() {
		if slices.Contains([]string{"busy-backlog", "busy-lists", "busy-logins", "busy-revoke", "consul-busy-lists"}, load.name) {
			add(load.label, load.name, p99, "ms")
		}
	}
	w.WriteString("\n")
	header(&w, "One member", "Holdfast (mutual TLS, encrypted at rest)", "etcd (plaintext)")
	add("CPU per put of 256 bytes", "put-256", cpuTime, "µs")
	add("CPU per put of 512 KiB", "put-512k", cpuTime, "µs")
	add("CPU per linearizable read of 256 bytes", "get", cpuTime, "µs")
	add("Memory under a small Kubernetes API server", "apiserver", memory, "MiB")
	return w.String()
}

// notes lists what went wrong, because the figures would mislead without it.
func (r *results) notes(w *strings.Builder) {
	var lines []string
	for _, s := range r.Samples {
		if s.Problem != "" {
			lines = append(lines, fmt.Sprintf("- `%s` %s.\n", s.Workload, s.Problem))
		}
		for kind, n := range s.Failures {
			lines = append(lines, fmt.Sprintf("- `%s` had failed requests on %s in round %d: %d times %s.\n", s.Workload, s.Server, s.Round, n, kind))
		}
	}
	for _, load := range r.workloads() {
		if n := len(r.samples(load.name, holdfast)); n > 0 && n < r.Rounds {
			lines = append(lines, fmt.Sprintf("- `%s` has only %d of the %d rounds.\n", load.name, n, r.Rounds))
		}
	}
	if slices.Sort(lines); len(lines) > 0 {
		fmt.Fprint(w, "\n"+strings.Join(lines, ""))
	}
}

// details returns a table for the terminal, which includes the figures that the page omits.
func (r *results) details() string {
	var w strings.Builder
	header(&w, "Workload", "Compared with", "Theirs", "Holdfast", "Ratio", "Target", "Result")
	for _, load := range r.workloads() {
		rivals := slices.DeleteFunc([]string{load.rival, baseline}, func(server string) bool { return len(r.samples(load.name, server)) == 0 })
		if len(rivals) == 0 {
			rivals = []string{load.rival}
		}
		ours := r.samples(load.name, holdfast)
		both, rows := slices.Concat(ours, r.samples(load.name, rivals[0])), load.rows
		if len(both) == 0 {
			continue
		}
		add := func(label string, m metric) {
			if both.median(m) > 0 && !slices.ContainsFunc(rows, func(r row) bool { return strings.HasSuffix(r.label, label) }) {
				rows = append(rows, row{label: label, metric: m})
			}
		}
		add("CPU µs", cpuTime)
		add("per second", perSecond)
		add("p50, ms", p50)
		add("p99, ms", p99)
		add("memory, MiB", memory)
		add("disk, MiB", func(s sample) float64 { return s.DiskMiB })
		for _, series := range slices.Sorted(maps.Keys(both[0].SeriesP99)) {
			add("p99 of "+series+", ms", func(s sample) float64 { return s.SeriesP99[series] })
		}
		for _, row := range rows {
			for _, rival := range rivals {
				if rival == baseline && !row.target.absolute {
					row.target = target{}
				}
				m, theirs := row.metric, r.samples(load.name, rival)
				line(&w, load.name+": "+row.label, rival, theirs.spread(m), ours.spread(m), decimals(ratio(ours.median(m), theirs.median(m))), row.target.text, r.verdict(load, row))
			}
		}
	}
	r.notes(&w)
	r.timings(&w)
	return w.String()
}

// digits formats a count exactly, and other values with at least three significant digits.
func digits(v float64) string {
	switch {
	case v >= 100 || v == math.Trunc(v):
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
		return ""
	}
	return fmt.Sprintf("%.2f", v)
}
