package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The servers that can be measured.
const (
	etcdPlain     = "etcd"
	etcdMTLS      = "etcd-mtls"
	etcdSplit     = "etcd-mtls-split"
	holdfast      = "holdfast"
	floorPlain    = "floor"
	floorMTLS     = "floor-mtls"
	consul        = "consul"
	holdfastAgent = "holdfast-consul"
)

// serverNames lists the servers in the order of the tables.
var serverNames = []string{floorPlain, floorMTLS, etcdPlain, etcdMTLS, etcdSplit, holdfast, consul, holdfastAgent}

var labels = map[string]string{
	floorPlain:    "empty handler, plain text",
	floorMTLS:     "empty handler, mTLS",
	etcdPlain:     "etcd, plain text",
	etcdMTLS:      "etcd, mTLS",
	etcdSplit:     "etcd, mTLS, separate HTTP port",
	holdfast:      "Holdfast, mTLS",
	consul:        "Consul, plain text",
	holdfastAgent: "Holdfast, plain text",
}

// Commands that this program implements itself. All other commands belong to `holdfast bench`.
const idle, dnsA, kvGet = "idle", "dns-a", "kv-get"

// goal is the highest acceptable ratio of Holdfast's value to the baseline, and a more ambitious
// ratio. The zero value means that there is no goal.
type goal struct{ target, stretch float64 }

// workload is one row of the tables.
type workload struct {
	name, label, description string
	command                  string
	flags                    []string // further flags for `holdfast bench`
	members                  int      // 0 means 1
	clients, keys, size      int
	// A workload ends after total requests or after length. Write workloads use total, so that all
	// servers store the same data, and the number of flushes does not depend on the machine.
	total          int
	length, warmup time.Duration
	series         string // the series whose latency is reported
	cpu, memory    goal
	charted        bool
}

// group is a list of workloads that run in order on one new cluster.
type group []workload

func (w workload) againstConsul() bool { return w.command == dnsA || w.command == kvGet }

// pair returns the baseline for the workload's goals, and the server that is compared with it.
func (w workload) pair() (baseline, ours string) {
	if w.againstConsul() {
		return consul, holdfastAgent
	}
	return etcdPlain, holdfast
}

// runsOn reports whether the workload applies to a server.
func (w workload) runsOn(server string) bool {
	baseline, ours := w.pair()
	switch {
	case w.againstConsul() || w.command == idle:
		return server == baseline || server == ours
	case server == floorPlain || server == floorMTLS:
		return w.members <= 1 && (w.command == "put" || w.command == "range")
	}
	return server != consul && server != holdfastAgent
}

// put returns a workload of total puts.
func put(name string, size, clients, total int, cpu goal) workload {
	return workload{name: name, label: fmt.Sprintf("put of %s, %s clients", byteSize(size), grouped(clients)),
		description: fmt.Sprintf("%s puts (%d MiB of values) on 10,000 keys.", grouped(total), total*size>>20),
		command:     "put", series: "put", clients: clients, keys: 10_000, size: size, total: total, warmup: 300 * time.Millisecond, cpu: cpu, charted: true}
}

// timed returns a workload of three seconds on 10,000 keys with small values.
func timed(name, label, description, command, series string, clients int, cpu goal, flags ...string) workload {
	return workload{name: name, label: label, description: description, command: command, series: series, flags: flags,
		clients: clients, keys: 10_000, size: 256, length: 3 * time.Second, warmup: 300 * time.Millisecond, cpu: cpu}
}

func keysOnly(name string, size int) workload {
	w := timed(name, "keys-only range, values of "+byteSize(size), "One client reads all 20,000 keys in each request, for 3 s.",
		"list", "page", 1, goal{1, 0.5}, "--keys-only", "--skip-count", "--limit", "20000")
	w.keys, w.size, w.warmup = 20_000, size, 2*time.Second
	return w
}

// standardWorkloads returns the workloads of `make bench`.
func standardWorkloads() []group {
	small := put("put-256", 256, 64, 160_000, goal{})
	small.memory = goal{1.2, 1}
	crowd := put("put-1000-clients", 256, 1000, 160_000, goal{0.55, 0.45})
	crowd.charted = false
	replicated := put("put-3-members", 4<<10, 64, 20_000, goal{})
	replicated.label, replicated.members, replicated.charted = replicated.label+", 3 members", 3, false
	steady := timed("put-200-per-second", "put of 256 B, 200 per second", "An open loop of 8 s.", "put", "put", 64, goal{0.7, 0.5}, "--rate", "200")
	steady.length = 8 * time.Second
	return []group{
		{timed("put-1-client", "put of 256 B, 1 client", "One put at a time, for 3 s.", "put", "put", 1, goal{0.7, 0.5})},
		{steady}, {small}, {crowd},
		{put("put-4k", 4<<10, 64, 32_768, goal{0.6, 0.5})},
		{put("put-16k", 16<<10, 64, 12_288, goal{0.8, 0.6})},
		{put("put-64k", 64<<10, 64, 4096, goal{})},
		{put("put-512k", 512<<10, 16, 768, goal{1, 0.8})},
		{replicated},
		{keysOnly("keys-only-4k", 4<<10)}, {keysOnly("keys-only-16k", 16<<10)},
		{timed("get", "single-key read, 64 clients", "Linearizable reads among 10,000 keys with values of 256 B, for 3 s.", "range", "range", 64, goal{})},
		{timed("list", "page of a list, 64 clients", "Linearizable lists of 10,000 keys with values of 256 B in pages of 500, for 3 s.", "list", "page", 64, goal{}, "--skip-count")},
		{timed("watch", "watch event, 100 watchers", "64 clients put values of 256 B for 3 s. All figures are per delivered event, and latency starts when the put is sent.", "watch", "delivery", 64, goal{}, "--watchers", "100")},
		{{name: "idle", label: "idle member", description: "An empty member without clients, for 10 s from 3 s after it became ready.",
			command: idle, warmup: 3 * time.Second, length: 10 * time.Second, cpu: goal{0.5, 0.2}, memory: goal{1.5, 1}}},
		{
			timed("dns-a", "Consul DNS A query", fmt.Sprintf("16 clients resolve a service with %d instances over UDP, for 3 s.", instances), dnsA, "", 16, goal{0.6, 0.33}),
			timed("kv-get", "Consul KV get", fmt.Sprintf("16 clients read among %d entries of 256 B over HTTP/1.1, for 3 s.", kvEntries), kvGet, "", 16, goal{0.5, 0.33}),
		},
	}
}

// longWorkloads returns the workloads of `make bench-long`.
func longWorkloads(keys int, compactInterval time.Duration) []group {
	// The second compaction is the first to discard much, so the run continues beyond it.
	length := compactInterval * 11 / 5
	mix := workload{name: "kubernetes", label: "Kubernetes request mix", command: "kubernetes", series: "update", clients: 200, keys: 10_000, length: length, warmup: 300 * time.Millisecond,
		flags:       []string{"--rate", "500", "--compact", "--compact-interval", compactInterval.String()},
		description: fmt.Sprintf("500 requests per second on 10,000 objects for %v, with a compaction every %v. CPU time is per request of any kind, and latency is that of updates.", length, compactInterval)}
	// Both workloads use the command "mixed", so that they access the same keys.
	get := workload{name: "many-keys-get", label: "read among " + grouped(keys) + " keys", command: "mixed", series: "range", flags: []string{"--read-ratio", "1"},
		clients: 64, keys: keys, size: 256, total: 300_000, warmup: 30 * time.Second, cpu: goal{0.8, 0.6},
		description: "64 clients send 300,000 reads of random keys with values of 256 B, 30 s after the keys were written in ascending order."}
	update := get
	update.name, update.label, update.series, update.flags = "many-keys-put", "put among "+grouped(keys)+" keys", "put", []string{"--read-ratio", "0"}
	update.warmup, update.description = time.Second, "64 clients then send 300,000 puts to random keys of the same store."
	return []group{{mix}, {get, update}}
}

// selectGroups returns the groups that contain one of the comma-separated names, or all groups if
// names is empty.
func selectGroups(all []group, names string) ([]group, error) {
	if names == "" {
		return all, nil
	}
	var known []string
	for _, w := range slices.Concat(all...) {
		known = append(known, w.name)
	}
	wanted := strings.Split(names, ",")
	for _, name := range wanted {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("-rows: unknown row %q; the rows are %s", name, strings.Join(known, ", "))
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(g group) bool {
		return !slices.ContainsFunc(g, func(w workload) bool { return slices.Contains(wanted, w.name) })
	}), nil
}

// scaled returns w with its amount of work multiplied by factor.
func (w workload) scaled(factor float64) workload {
	if w.total > 0 {
		w.total = max(1, int(float64(w.total)*factor))
	}
	w.length, w.warmup = time.Duration(float64(w.length)*factor), time.Duration(float64(w.warmup)*min(factor, 1))
	return w
}

func byteSize(n int) string {
	if n < 1<<10 {
		return fmt.Sprintf("%d B", n)
	}
	return fmt.Sprintf("%d KiB", n>>10)
}

// grouped formats n with thousands separators.
func grouped(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", grouped(n/1000), n%1000)
}
