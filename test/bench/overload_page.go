package main

import (
	"fmt"
	"slices"
	"strings"
)

// overloadColumns are the figures that the page shows side by side for every overload workload.
var overloadColumns = []string{"quiet p99, ms", "CPU, s", "peak memory, MiB", "seconds until healthy"}

// overloadCounts are the figures that the page shows only if they are not 0 in some round.
var overloadCounts = []string{"failed quiet requests", "elections", "lost leases or sessions", "members that exited"}

// measuredOverload returns the overload workloads for which Holdfast has figures.
func (r *results) measuredOverload() []workload {
	return slices.DeleteFunc(r.workloads(), func(w workload) bool { return !w.overload || len(r.samples(w.name, holdfast)) == 0 })
}

// overloadTables shows the figures of the overload workloads that were measured.
func (r *results) overloadTables(w *strings.Builder) {
	loads := r.measuredOverload()
	if len(loads) == 0 {
		return
	}
	r.heading(w, "Overload")
	titles := []string{"Workload", "Server"}
	for _, label := range overloadColumns {
		titles = append(titles, strings.ToUpper(label[:1])+label[1:])
	}
	header(w, titles...)
	var others strings.Builder
	for _, load := range loads {
		ours, theirs := r.samples(load.name, holdfast), r.samples(load.name, load.rival)
		name := "`" + load.name + "`"
		rival := []string{name + ": " + strings.TrimSuffix(load.label, " (confined)"), "etcd"}
		if load.rival == consul {
			rival[1] = "Consul"
		}
		own, ratios := []string{"", "Holdfast"}, []string{"", "ratio"}
		for _, label := range overloadColumns {
			m := load.rows[slices.IndexFunc(load.rows, func(r row) bool { return r.label == label })].metric
			rival, own = append(rival, theirs.spread(m)), append(own, ours.spread(m))
			ratios = append(ratios, decimals(ratio(ours.median(m), theirs.median(m))))
		}
		line(w, rival...)
		line(w, own...)
		line(w, ratios...)
		for _, row := range load.rows {
			m := row.metric
			never := slices.Contains(overloadCounts, row.label) && slices.Max(slices.Concat(ours, theirs).values(m)) == 0
			if !never && !slices.Contains(overloadColumns, row.label) {
				line(&others, name+": "+row.label, theirs.spread(m), ours.spread(m), decimals(ratio(ours.median(m), theirs.median(m))))
			}
		}
	}
	fmt.Fprintf(w, "\nThese counts are 0 in every round unless the next table lists them: %s.\n\n", strings.Join(overloadCounts, ", "))
	header(w, "Workload", "etcd or Consul", "Holdfast", "Ratio")
	w.WriteString(others.String())
}

// overloadTarget is a target that several workloads can share.
type overloadTarget struct {
	label, text string
	names       []string // of the workloads, without confinedSuffix
	exceptions  []string // the verdicts other than met
}

// overloadTargets states each target once, and names the workloads that do not meet it.
func (r *results) overloadTargets(w *strings.Builder) {
	var targets []*overloadTarget
	var all []string
	for _, load := range r.measuredOverload() {
		name := "`" + strings.TrimSuffix(load.name, confinedSuffix) + "`"
		all = append(all, name)
		for _, row := range load.rows {
			if row.target.met == nil {
				continue
			}
			i := slices.IndexFunc(targets, func(t *overloadTarget) bool { return t.label == row.label && t.text == row.target.text })
			if i < 0 {
				i, targets = len(targets), append(targets, &overloadTarget{label: row.label, text: row.target.text})
			}
			t := targets[i]
			t.names = append(t.names, name)
			if verdict := r.verdict(load, row); verdict != met {
				t.exceptions = append(t.exceptions, "`"+load.name+"`: "+verdict)
			}
		}
	}
	if len(targets) == 0 {
		return
	}
	r.heading(w, "Targets under overload")
	w.WriteString("| Figure | Target | Workloads | Result |\n|---|---|---|---|\n")
	for _, t := range targets {
		line(w, t.label, t.text, t.scope(all), t.result())
	}
}

// scope names the workloads that have the target or, if they are fewer, those that lack it.
func (t *overloadTarget) scope(all []string) string {
	others := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return slices.Contains(t.names, name) })
	switch {
	case len(others) == 0:
		return "all"
	case len(others) < len(t.names):
		return "all except " + strings.Join(others, ", ")
	}
	return strings.Join(t.names, ", ")
}

func (t *overloadTarget) result() string {
	switch text := strings.Join(t.exceptions, ". "); len(t.exceptions) {
	case 0:
		return met
	case len(t.names):
		return text
	default:
		return text + ". Otherwise met"
	}
}
