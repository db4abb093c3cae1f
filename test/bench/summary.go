package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// pageClients is how many clients the closed loops of the page have. Those with other numbers are in the full tables.
const pageClients = 64

// row is one line of a table of the page: a figure of each server, empty if it was not measured.
type row struct {
	label string
	cell  func(server string) string
}

// summary returns the section of the page: a table for each figure, in which the servers stand side by side.
func (b *bench) summary() string {
	var w strings.Builder
	fmt.Fprintf(&w, "### Holdfast relative to etcd\n\nEach cell is Holdfast's value divided by etcd's value, as a range over all workloads with %d clients.\n\n", pageClients)
	b.ratioTable(&w)
	closed := fmt.Sprintf("The load is a closed loop with %d clients.", pageClients)
	latency := func(all []sample) string {
		return digits(median(all, func(s sample) float64 { return s.P50 })) + " / " + digits(median(all, func(s sample) float64 { return s.P99 })) + " / " + digits(median(all, func(s sample) float64 { return s.P999 }))
	}
	cpu := func(all []sample) string {
		low, mid, high := spread(all, func(s sample) float64 { return s.CPU })
		return fmt.Sprintf("%s (%s to %s)", digits(mid), digits(low), digits(high))
	}
	b.compare(&w, "Server CPU time per request (µs)", "Workload", closed+" Parentheses show the range over all rounds.", b.rows(false, cpu))
	b.compare(&w, "Requests per second", "Workload", closed, b.rows(false, func(all []sample) string {
		return fmt.Sprintf("%.0f", median(all, func(s sample) float64 { return s.PerSecond }))
	}))
	b.compare(&w, "Latency under full load (ms)", "Workload", closed+" Cells show p50 / p99 / p99.9.", b.rows(false, latency))
	b.compare(&w, "Latency at a fixed rate (ms)", "Workload", "The load is an open loop at the given rate. Cells show p50 / p99 / p99.9.", b.rows(true, latency))
	b.compare(&w, "Server CPU time with many watchers (µs)", "Workload", "CPU time is per delivered event.", slices.DeleteFunc(b.rows(true, cpu), func(r row) bool {
		load, _, _ := strings.Cut(r.label, ",")
		return !crowded(load)
	}))
	b.compare(&w, "Memory and disk", "Metric", "Memory is the resident size of the largest member, in MiB. Write amplification is the number of bytes that all members write per byte of key and value.", b.resources())
	fmt.Fprint(&w, "### Workloads\n\n")
	for load := range strings.SplitSeq(b.loads, ",") {
		fmt.Fprintf(&w, "- `%s`: %s\n", load, b.what(load))
	}
	fmt.Fprintln(&w)
	b.failures(&w)
	return w.String()
}

// compare writes one table; rows and columns without a figure are left out.
func (b *bench) compare(w *strings.Builder, title, firstColumn, note string, rows []row) {
	var columns []string
	for server := range strings.SplitSeq(b.servers, ",") {
		if server != "floor" && slices.ContainsFunc(rows, func(r row) bool { return r.cell(server) != "" }) {
			columns = append(columns, server)
		}
	}
	if len(columns) == 0 {
		return
	}
	fmt.Fprintf(w, "### %s\n\n%s\n\n| %s |", title, note, firstColumn)
	for _, server := range columns {
		fmt.Fprintf(w, " %s |", labels[server])
	}
	fmt.Fprintf(w, "\n|---|%s\n", strings.Repeat("---:|", len(columns)))
	for _, r := range rows {
		if !slices.ContainsFunc(columns, func(server string) bool { return r.cell(server) != "" }) {
			continue
		}
		fmt.Fprintf(w, "| %s |", r.label)
		for _, server := range columns {
			text := r.cell(server)
			if text == "" {
				text = "-"
			}
			fmt.Fprintf(w, " %s |", text)
		}
		fmt.Fprintln(w)
	}
	fmt.Fprintln(w)
}

// rows returns a row for each load and size of cluster.
func (b *bench) rows(open bool, cell func(all []sample) string) (rows []row) {
	type key struct {
		members int
		point   point
	}
	var seen []key
	for _, s := range b.samples {
		k := key{s.Members, s.point}
		if open != (s.Rate > 0) || !open && s.Clients != pageClients || slices.Contains(seen, k) {
			continue
		}
		seen = append(seen, k)
		label := s.Load + ", " + size(s.Members)
		if open {
			label = fmt.Sprintf("%s, %g/s, %s", s.Load, s.Rate, size(s.Members))
		}
		rows = append(rows, row{label, func(server string) string {
			if all := b.of(k.members, k.point, server); len(all) > 0 {
				return cell(all)
			}
			return ""
		}})
	}
	return rows
}

// of returns the rounds of one measurement.
func (b *bench) of(members int, p point, server string) (all []sample) {
	for _, s := range b.samples {
		if s.Members == members && s.point == p && s.Server == server {
			all = append(all, s)
		}
	}
	return all
}

// resources returns the rows of memory and disk.
func (b *bench) resources() (rows []row) {
	var sizes []int
	for _, r := range b.rest {
		if !slices.Contains(sizes, r.Members) {
			sizes = append(sizes, r.Members)
		}
	}
	for _, members := range sizes {
		rows = append(rows, row{"idle memory, " + size(members), func(server string) string {
			var all []float64
			for _, r := range b.rest {
				if r.Members == members && r.Server == server {
					all = append(all, r.MiB)
				}
			}
			if len(all) == 0 {
				return ""
			}
			slices.Sort(all)
			return fmt.Sprintf("%.0f", all[len(all)/2])
		}}, row{"peak memory, " + size(members), func(server string) string {
			var most float64
			for _, s := range b.samples {
				if s.Members == members && s.Server == server {
					most = max(most, s.PeakMiB)
				}
			}
			if most == 0 {
				return ""
			}
			return fmt.Sprintf("%.0f", most)
		}})
		for _, clients := range []int{1, 64, 1000} {
			p := point{Load: "put", Clients: clients}
			rows = append(rows, row{fmt.Sprintf("write amplification, put, %s, %s", p.strength(), size(members)), func(server string) string {
				all := b.of(members, p, server)
				if len(all) == 0 || all[0].Written == nil || strings.HasPrefix(server, "floor") {
					return ""
				}
				return fmt.Sprintf("%.1f", median(all, written))
			}})
		}
	}
	return rows
}

// ratioTable holds Holdfast against each way to run etcd, over all loads.
func (b *bench) ratioTable(w *strings.Builder) {
	figures := []struct {
		name string
		of   func(sample) float64
	}{
		{"CPU time per request", func(s sample) float64 { return s.CPU }},
		{"requests per second", func(s sample) float64 { return s.PerSecond }},
		{"latency p50", func(s sample) float64 { return s.P50 }},
		{"latency p99", func(s sample) float64 { return s.P99 }},
		{"latency p99.9", func(s sample) float64 { return s.P999 }},
		{"peak memory", func(s sample) float64 { return s.PeakMiB }},
		{"write amplification", written},
	}
	fmt.Fprint(w, "| Metric |")
	others := slices.DeleteFunc(strings.Split(b.servers, ","), func(server string) bool { return !strings.HasPrefix(server, "etcd") })
	for _, server := range others {
		fmt.Fprintf(w, " %s |", labels[server])
	}
	fmt.Fprintf(w, "\n|---|%s\n", strings.Repeat("---:|", len(others)))
	for _, f := range figures {
		fmt.Fprintf(w, "| %s |", f.name)
		for _, server := range others {
			low, high := math.Inf(1), 0.0
			for _, s := range b.samples {
				if s.Server != server || s.Clients != pageClients {
					continue
				}
				ours := b.of(s.Members, s.point, "holdfast")
				theirs := median(b.of(s.Members, s.point, server), f.of)
				if len(ours) > 0 && theirs > 0 {
					low, high = min(low, median(ours, f.of)/theirs), max(high, median(ours, f.of)/theirs)
				}
			}
			if high == 0 {
				fmt.Fprint(w, " - |")
				continue
			}
			fmt.Fprintf(w, " %.2f to %.2f |", low, high)
		}
		fmt.Fprintln(w)
	}
	fmt.Fprintln(w)
}

func size(members int) string {
	if members == 1 {
		return "1 member"
	}
	return fmt.Sprintf("%d members", members)
}

func median(s []sample, f func(sample) float64) float64 {
	_, mid, _ := spread(s, f)
	return mid
}

// written returns the bytes written for each byte of payload; 0 where nothing is written.
func written(s sample) float64 {
	if s.Written == nil {
		return 0
	}
	return *s.Written
}
