package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"
)

// labels explains the names of servers.
var labels = map[string]string{
	"floor":           "empty handler, plain text",
	"floor-mtls":      "empty handler, mTLS",
	"floor-lean":      "without grpc-go, mTLS",
	"etcd":            "etcd, plain text",
	"etcd-mtls":       "etcd, mTLS",
	"etcd-mtls-split": "etcd, mTLS, separate HTTP port",
	"holdfast":        "**Holdfast, mTLS, encrypted at rest**",
}

// what says what a load is, and what its columns count.
func (b *bench) what(load string) string {
	switch load {
	case "put":
		return fmt.Sprintf("Puts of %d-byte values on %d keys.", b.valueSize, b.keys)
	case "range":
		return fmt.Sprintf("Linearizable single-key reads among %d keys with %d-byte values.", b.keys, b.valueSize)
	case "mixed":
		return fmt.Sprintf("Three reads per put, with %d-byte values on %d keys. Reads and puts both count as requests. Latency is measured for puts only.", b.valueSize, b.keys)
	case "list":
		return fmt.Sprintf("Linearizable lists of %d keys with %d-byte values in pages of %d, each list preceded by a count request. Throughput and latency are per page. CPU time is per request, including count requests.", b.keys, b.valueSize, b.limits)
	case "crowd":
		return fmt.Sprintf("Like `watch`, but with %d watchers on one prefix. It runs on one member only.", crowd)
	case "prefixes":
		return fmt.Sprintf("Like `watch`, but with %d watchers on separate prefixes, so each put reaches one watcher. It runs on one member only.", crowd)
	default:
		return fmt.Sprintf("Each put is delivered to %d watchers. The client count and the rate refer to the puts. Throughput, CPU time and latency are per delivered event; latency starts when the put is sent.", b.watchers)
	}
}

// tables returns everything that was measured.
func (b *bench) tables() string {
	var w strings.Builder
	b.restTable(&w)
	var seen []string
	for _, s := range b.samples {
		name := fmt.Sprintf("%d %s", s.Members, s.Load)
		if slices.Contains(seen, name) {
			continue
		}
		seen = append(seen, name)
		fmt.Fprintf(&w, "### %s, %s\n\n%s\n\n", s.Load, size(s.Members), b.what(s.Load))
		b.loadTable(&w, s.Members, s.Load)
	}
	b.failures(&w)
	return w.String()
}

// strength is how hard a point is, in words.
func (p point) strength() string {
	switch {
	case p.Rate > 0:
		return fmt.Sprintf("%g/s, open loop", p.Rate)
	case p.Clients == 1:
		return "1 client"
	}
	return fmt.Sprintf("%d clients", p.Clients)
}

// loadTable writes one load's table: by strength, and by server in the order of the command line.
func (b *bench) loadTable(w *strings.Builder, members int, load string) {
	fmt.Fprintln(w, "| Load | Server | CPU µs | CPU range | Requests/s | p50 ms | p99 ms | p99.9 ms | Peak MiB | Write amplification |\n|---|---|---:|---:|---:|---:|---:|---:|---:|---:|")
	var strengths []point
	groups := map[point]map[string][]sample{}
	for _, s := range b.samples {
		if s.Members != members || s.Load != load {
			continue
		}
		if groups[s.point] == nil {
			groups[s.point] = map[string][]sample{}
			strengths = append(strengths, s.point)
		}
		groups[s.point][s.Server] = append(groups[s.point][s.Server], s)
	}
	for _, p := range strengths {
		for server := range strings.SplitSeq(b.servers, ",") {
			all := groups[p][server]
			if len(all) == 0 {
				continue
			}
			low, cpu, high := spread(all, func(s sample) float64 { return s.CPU })
			mid := func(f func(sample) float64) float64 { return median(all, f) }
			bytes := "-"
			if all[0].Written != nil {
				bytes = fmt.Sprintf("%.1f", mid(written))
			}
			peak := "-"
			if m := mid(func(s sample) float64 { return s.PeakMiB }); m > 0 {
				peak = fmt.Sprintf("%.0f", m)
			}
			fmt.Fprintf(w, "| %s | %s | %s | %s to %s | %.0f | %s | %s | %s | %s | %s |\n", p.strength(), labels[server], digits(cpu), digits(low), digits(high), mid(func(s sample) float64 { return s.PerSecond }),
				digits(mid(func(s sample) float64 { return s.P50 })), digits(mid(func(s sample) float64 { return s.P99 })), digits(mid(func(s sample) float64 { return s.P999 })), peak, bytes)
		}
	}
	fmt.Fprintln(w)
}

func (b *bench) restTable(w *strings.Builder) {
	fmt.Fprintf(w, "Idle memory is the resident size of the largest member, %v after it became ready.\n\n| Server | Members | MiB |\n|---|---:|---:|\n", settleBefore)
	type row struct {
		members int
		server  string
	}
	by := map[row][]float64{}
	var order []row
	for _, r := range b.rest {
		k := row{r.Members, r.Server}
		if by[k] == nil {
			order = append(order, k)
		}
		by[k] = append(by[k], r.MiB)
	}
	for _, k := range order {
		slices.Sort(by[k])
		fmt.Fprintf(w, "| %s | %d | %.0f |\n", labels[k.server], k.members, by[k][len(by[k])/2])
	}
	fmt.Fprintln(w)
}

// failures lists all failures, because figures without them would be misleading.
func (b *bench) failures(w *strings.Builder) {
	var lines []string
	for _, s := range b.samples {
		for kind, n := range s.Failures {
			lines = append(lines, fmt.Sprintf("- %s, %d members, %v, round %d: %d times %s\n", labels[s.Server], s.Members, s.point, s.Round, n, kind))
		}
	}
	if len(lines) == 0 {
		fmt.Fprint(w, "No request failed.\n")
		return
	}
	slices.Sort(lines)
	fmt.Fprintf(w, "### Failures\n\nThese requests failed and are excluded from the latency figures.\n\n%s", strings.Join(lines, ""))
}

// spread returns the smallest, the median and the largest of f over s.
func spread(s []sample, f func(sample) float64) (low, mid, high float64) {
	var v []float64
	for _, x := range s {
		v = append(v, f(x))
	}
	slices.Sort(v)
	return v[0], v[len(v)/2], v[len(v)-1]
}

// digits prints three digits that count.
func digits(v float64) string {
	switch {
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	case v >= 1:
		return fmt.Sprintf("%.2f", v)
	}
	return fmt.Sprintf("%.3f", v)
}

// conditions says where and how the figures are made.
func (b *bench) conditions(ctx context.Context, took time.Duration, beside string) [][2]string {
	out := func(name string, args ...string) string {
		text, err := exec.CommandContext(ctx, name, args...).Output()
		if err != nil {
			return "unknown"
		}
		return strings.TrimSpace(string(text))
	}
	commit := out("git", "rev-parse", "--short=12", "HEAD")
	if dirty := out("git", "status", "--porcelain", "--untracked-files=no"); dirty != "" {
		commit += " with local changes"
	}
	etcd, _, _ := strings.Cut(out(b.etcd, "--version"), "\n")
	flags := ""
	for _, a := range os.Args[1:] {
		if !strings.Contains(a, "/") { // not the paths of this machine
			flags += " " + a
		}
	}
	flags = strings.ReplaceAll(strings.ReplaceAll(flags, " -binary", ""), " -write", "")
	return [][2]string{
		{"date", time.Now().UTC().Format("2006-01-02 15:04 UTC")},
		{"machine", fmt.Sprintf("%s, %d cores, %s", field("/proc/cpuinfo", "model name"), runtime.NumCPU(), field("/proc/meminfo", "MemTotal"))},
		{"system", fmt.Sprintf("Linux %s, data on %s", strings.TrimSpace(read("/proc/sys/kernel/osrelease")), fileSystem(out("df", "--output=fstype", b.work)))},
		{"Holdfast", "commit " + commit + ", " + runtime.Version()},
		{"etcd", etcd + ", built from its Go module, " + runtime.Version()},
		{"command", "`make bench`" + optional(flags)},
		{"rounds", fmt.Sprintf("%d, of %v each after %v of warm-up; the tables show medians", b.rounds, b.length, b.warmup)},
		{"duration", took.Round(time.Second).String()},
		{"other processes", beside},
	}
}

// fileSystem takes the last line of what df says.
func fileSystem(df string) string {
	return strings.TrimSpace(df[strings.LastIndexByte(df, '\n')+1:])
}

func optional(flags string) string {
	if flags == "" {
		return ""
	}
	return ", with `" + strings.TrimSpace(flags) + "`"
}

func read(name string) string {
	data, err := os.ReadFile(name)
	if err != nil {
		return "unknown"
	}
	return string(data)
}

// field returns what stands after "name:" in the first such line of a file of /proc.
func field(file, name string) string {
	s := bufio.NewScanner(strings.NewReader(read(file)))
	for s.Scan() {
		if key, value, ok := strings.Cut(s.Text(), ":"); ok && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return "unknown"
}
