package main

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// The servers that can be measured.
const (
	floor     = "floor"
	etcdPlain = "etcd"
	etcdMTLS  = "etcd-mtls"
	consul    = "consul"
	baseline  = "baseline" // another build of Holdfast
	holdfast  = "holdfast"
)

var serverNames = []string{floor, etcdPlain, etcdMTLS, consul, baseline, holdfast}

// defaultServers are the servers of a complete run.
var defaultServers = []string{floor, etcdPlain, etcdMTLS, consul, holdfast}

// workload is one measurement, from which the tables show one or more rows.
type workload struct {
	name, label, description string
	measure                  func(*bench, context.Context, *cluster, workload) (sample, error)
	rows                     []row
	rival                    string // the server with which Holdfast is compared, if any
	floor                    bool   // whether it also runs on the floor
	fills                    bool   // whether the later workloads of the group need its data
	// seed, in the first workload of a group, writes data that takes too long to write in every
	// round. The rounds of that group then share one store.
	seed    func(*bench, context.Context, *cluster, workload) error
	slow    bool // whether its group runs late, within timeLimit
	timings bool // whether it records the slowest log sync and apply
	// overload marks a workload with a fleet. Its command is the fleet's, and its total is the number
	// of changes to other keys. If it is confined, each member has one CPU and 512 MiB.
	overload, confined bool
	members            int            // 0 means 1
	signal             syscall.Signal // for the leader

	command             string   // of `holdfast bench`
	flags               []string // further flags for `holdfast bench`
	series              string   // the series whose latency is reported
	clients, keys, size int
	// A workload ends after total requests or after length. Write workloads use total, so that all
	// servers store the same data, and the number of flushes does not depend on the machine.
	total          int
	length, warmup time.Duration
}

// group is a list of workloads that run in order on one cluster.
type group []workload

// runsOn reports whether the workload applies to a server.
func (w workload) runsOn(server string) bool {
	return server == holdfast || server == baseline || server == w.rival || server == floor && w.floor
}

// stage returns 0, 1 or 2. All rounds of a stage run before the next stage.
func (w workload) stage() int {
	switch {
	case w.overload:
		return 2
	case w.slow:
		return 1
	}
	return 0
}

// The workloads that other files refer to.
const chartedWorkload, apiServer, kvGet = "leader-killed", "apiserver", "kv-get"

// quietWorkloads returns the workloads that measure the quiet client.
func quietWorkloads() group {
	fault := func(name, label, description string, signal syscall.Signal, length time.Duration, rows ...row) workload {
		return workload{name: name, label: label, description: description, measure: (*bench).measureFault, rival: etcdMTLS, members: 3, signal: signal, length: length, rows: rows}
	}
	writers := func(name string, clients, size int) workload {
		return workload{name: name, label: fmt.Sprintf("%s clients put %s", grouped(clients), byteSize(size)), description: "`benchmark put --conns=3` on 10,000 keys, for 3 s.",
			measure: (*bench).measureWriters, rival: etcdMTLS, members: 3, clients: clients, keys: 10_000, size: size, warmup: 500 * time.Millisecond, length: 3 * time.Second,
			rows: []row{{"p99, ms", p99, target{}}, {"their puts per second", perSecond, target{}}}}
	}
	return group{
		{name: "neighbors-list", label: "48 clients list 30,000 values of 8 KiB", description: "`holdfast bench list` reads pages of 500 for 3 s. The values are written once, and all rounds use this store.",
			seed: (*bench).seedList, measure: (*bench).measureListers, rival: etcdMTLS, members: 3, fills: true, command: "list", series: "page", flags: []string{"--skip-count"},
			clients: 48, keys: 30_000, size: 8 << 10, warmup: 1500 * time.Millisecond, length: 3 * time.Second,
			rows: []row{{"p99, ms", p99, target{}}, {"their pages per second", perSecond, target{}}}},
		writers("neighbors-256", 2000, 256),
		fault("leader-stopped", "the leader gets SIGTERM", "The member has at least 1 s to exit, and restarts afterward.", syscall.SIGTERM, time.Second,
			row{"longest pause, ms", longestPause, target{}}, row{"failed requests", failedAnywhere, target{}}),
		fault(chartedWorkload, "the leader is killed", "The signal is SIGKILL. The member restarts afterward.", syscall.SIGKILL, chartSpan,
			row{"longest pause, ms", longestPause, ratioAtMost(0.2)}, row{"failed requests to the dead member", failedAtLeader, target{}},
			row{"failed requests to other members", failedElsewhere, alwaysAtMost(0)}),
		writers("neighbors-64k", 200, 64<<10),
		fault("leader-frozen", "the leader freezes", "The signal is SIGSTOP. The member is killed when the quiet client stops sending, after at least 2.5 s.", syscall.SIGSTOP, 2500*time.Millisecond,
			row{"longest pause, ms", longestPause, target{}}, row{"slowest request through a follower, ms", slowest, pausePlus(100)},
			row{"failed requests to followers", failedElsewhere, target{}}),
	}
}

// put returns a workload of total puts from etcd's benchmark tool.
func put(name string, size, clients, total int, cpu target) workload {
	return workload{name: name, label: fmt.Sprintf("put of %s, %d clients", byteSize(size), clients),
		description: fmt.Sprintf("`benchmark put` sends %s puts (%s MiB) to 10,000 keys.", grouped(total), grouped(total*size>>20)),
		measure:     (*bench).measurePuts, rival: etcdPlain, floor: true, fills: true, clients: clients, keys: 10_000, size: size, total: total,
		rows: []row{{"CPU µs", cpuTime, cpu}}}
}

// timed returns a workload of `holdfast bench` that lasts one second.
func timed(name, label, description, command, series string, flags ...string) workload {
	return workload{name: name, label: label, description: description, measure: (*bench).measureLoad, rival: etcdPlain, command: command, series: series, flags: flags,
		clients: 64, keys: 10_000, size: 256, length: time.Second, warmup: 200 * time.Millisecond, rows: []row{{"CPU µs", cpuTime, target{}}}}
}

func consulQuery(name, label, description string, limit float64) workload {
	return workload{name: name, label: label, description: description, measure: (*bench).measureAgent, rival: consul,
		clients: 16, size: 256, length: 500 * time.Millisecond, warmup: 100 * time.Millisecond, rows: []row{{"CPU µs", cpuTime, ratioAtMost(limit)}}}
}

// standardWorkloads returns the workloads of `make bench`.
func standardWorkloads() []group {
	return slices.Concat([]group{quietWorkloads(), {
		put("put-256", 256, 64, 40_000, target{}),
		put("put-4k", 4<<10, 64, 16_384, target{}),
		put("put-16k", 16<<10, 64, 10_240, ratioAtMost(0.8)),
		{name: "keys-only", label: "keys-only range", description: "One client reads all of these keys, which have about seven versions each, in every request for 1 s.",
			measure: (*bench).measureKeysOnly, rival: etcdPlain, length: time.Second, warmup: 100 * time.Millisecond, rows: []row{{"CPU µs", cpuTime, target{}}}},
		timed("get", "single-key read, 64 clients", "Linearizable reads among 10,000 new keys with values of 256 B, for 1 s.", "range", "range"),
		timed("list", "page of a list, 64 clients", "Linearizable lists of 10,000 new keys with values of 256 B in pages of 500, for 1 s.", "list", "page", "--skip-count"),
		timed("watch", "watch event, 100 watchers", "64 clients put values of 256 B for 1 s. CPU time is per delivered event.", "watch", "delivery", "--watchers", "100"),
		put("put-512k", 512<<10, 16, 512, target{}),
	}, {
		{name: "restore", label: "first start after a restore of 1.5 GiB", description: "Both servers start from the same output of `etcdutl snapshot restore`, which has 87,000 values of 16 KiB. The time ends with the first read.",
			measure: (*bench).measureRestore, rival: etcdPlain, fills: true, slow: true, total: 87_000, size: 16 << 10, rows: []row{{"seconds", seconds, ratioAtMost(2)}}},
		{name: "snapshot", label: "snapshot of 1.5 GiB", description: "A client receives a snapshot of that store and discards it, so the time excludes the client's disk.",
			measure: (*bench).measureSnapshot, rival: etcdPlain, rows: []row{{"seconds", seconds, ratioAtMost(1)}}},
	}, {
		{name: "idle", label: "idle member", description: "An empty member, right after it became ready.",
			measure: (*bench).measureIdle, rival: etcdPlain, rows: []row{{"memory, MiB", memory, target{}}}},
		{name: apiServer, label: "small kube-apiserver", description: "A real API server starts, and stores 500 ConfigMaps of 4 KiB.",
			measure: (*bench).measureAPIServer, rival: etcdPlain, clients: 8, keys: 500, size: 4 << 10, rows: []row{{"memory, MiB", memory, target{}}}},
	}, {
		{name: "churn", label: "churn", description: "All rounds use one store of 256 MiB in values of 16 KiB. A warm-up and each round overwrite random keys with 256 MiB, with a compaction every 64 MiB. The logical size, which includes the history, peaks at 320 MiB.",
			seed: (*bench).seedChurn, measure: (*bench).measureChurn, keys: 16_384, size: 16 << 10, total: 16_384, rows: []row{{"peak disk use / logical size", diskPerLogical, alwaysAtMost(2)}}},
	}, {
		consulQuery("dns-a", "Consul DNS A query", fmt.Sprintf("16 clients resolve a service with %d instances over UDP, for 0.5 s.", instances), 0.6),
		consulQuery(kvGet, "Consul KV get", fmt.Sprintf("16 clients read among %d entries of 256 B over HTTP/1.1, for 0.5 s.", kvEntries), 0.5),
	}}, overloadWorkloads(false))
}

// confinedSuffix keeps the samples of a confined workload apart from those without limits.
const confinedSuffix = "-confined"

// overloadWorkloads returns the workloads in which a fleet of ordinary clients overloads the leader.
// Each has a new cluster in every round, so that its peak memory and its failures are its own.
func overloadWorkloads(confined bool) (groups []group) {
	const limit = 12 * time.Second
	never := alwaysAtMost(0)
	common := func(tail, cpu, peak, zero, health target, own ...row) []row {
		return append([]row{{"quiet p99, ms", p99, tail}, {"failed quiet requests", failedQuiet, zero}, {"CPU, s", cpuSeconds, cpu},
			{"peak memory, MiB", memory, peak}, {"elections", elections, zero}, {"lost leases or sessions", lostLeases, zero},
			{"members that exited", exited, never}, {"seconds until healthy", recovery, health}}, own...)
	}
	guaranteed := func(cpu target, own ...row) []row {
		return common(atMost(250), cpu, atMost(512), never, atMost(2), own...)
	}
	resumed := func(clients float64, cpu, took target) []row {
		return guaranteed(cpu, row{"clients that caught up", answers, alwaysAtLeast(clients)}, row{"seconds to catch up", seconds, took})
	}
	for _, w := range []workload{
		{name: "busy-idle", label: "2,000 watches resume on an idle prefix", rival: etcdMTLS,
			description: "2,000 streams on 50 connections watch 500 keys. Each has missed one change, while other keys changed 60,000 times.",
			command:     resumeIdle, clients: 2000, keys: 500, size: 64, total: 60_000, length: limit, rows: resumed(2000, ratioAtMost(1.5), target{})},
		{name: "busy-backlog", label: "1,000 watches resume over 1 MB", rival: etcdMTLS,
			description: "1,000 streams on 50 connections have each missed 1,000 changes of 1 KiB.",
			command:     resumeBacklog, clients: 1000, keys: 1000, size: 1 << 10, length: limit, rows: resumed(1000, target{}, ratioAtMost(1))},
		{name: "busy-lists", label: "2,000 callers retry lists", rival: etcdMTLS,
			description: "2,000 callers on 50 connections list 3,000 values of 16 B for 5 s, and give up on each list after 1 s.",
			command:     retryLists, clients: 2000, keys: 3000, size: 16, length: 5 * time.Second, rows: guaranteed(target{}, row{"answers", answers, ratioAtLeast(5)})},
		{name: "busy-logins", label: "800 clients log in and retry", rival: etcdMTLS,
			description: "800 clients of one user connect within 5 s. Each waits 5 s for its login, and retries within 2 s.",
			command:     login, clients: 800, rows: guaranteed(target{}, row{"clients that logged in", answers, alwaysAtLeast(800)},
				row{"logins per second", answerRate, target{}}, row{"logins / hashes of one core", hashShare, atLeast(loginShare)})},
		{name: "busy-programs", label: "700 programs start on their own addresses", rival: etcdMTLS, members: 1,
			description: "700 `clientv3` programs, each with its own address, start within 5 s on one member. Each waits 5 s for a handshake, a login and a get, and retries within 2 s. The fleet stops after 40 s. The useful CPU time is one hash for each served client.",
			command:     startPrograms, clients: 700, length: 40 * time.Second, rows: guaranteed(target{},
				row{"served clients", answers, target{}}, row{"useful share of CPU time", usefulShare, atLeast(0.5)})},
		{name: "busy-revoke", label: "60,000 leased keys end under a watch", rival: etcdMTLS,
			description: "A client revokes three leases with 60,000 values of 64 B in all, under a watch with `prev_kv`.",
			command:     revoke, clients: 1, keys: 60_000, size: 64, length: limit, rows: common(ratioAtMost(1), ratioAtMost(1), target{}, target{}, target{},
				row{"watches that received every event", answers, alwaysAtLeast(1)}, row{"seconds until the last event", seconds, target{}})},
		{name: "consul-busy-idle", label: "2,000 blocking queries resume on an idle prefix", rival: consul,
			description: "2,000 clients read a tree of 500 entries. Each has missed one change, while other entries changed 60,000 times.",
			command:     resumeIdle, clients: 2000, keys: 500, size: 64, total: 60_000, length: limit, rows: resumed(2000, target{}, target{})},
		{name: "consul-busy-tree", label: "1,000 blocking queries return 1 MB", rival: consul,
			description: "1,000 clients resume their queries of a changed tree, which has 1,000 entries of 1 KiB.",
			command:     resumeBacklog, clients: 1000, keys: 1000, size: 1 << 10, length: limit, rows: resumed(1000, target{}, target{})},
		{name: "consul-busy-lists", label: "2,000 callers retry Consul trees", rival: consul,
			description: "2,000 callers read a tree of 3,000 entries of 16 B for 5 s, and give up on each request after 1 s.",
			command:     retryLists, clients: 2000, keys: 3000, size: 16, length: 5 * time.Second, rows: guaranteed(target{}, row{"answers", answers, target{}})},
	} {
		w.measure, w.overload, w.confined = (*bench).measureOverload, true, confined
		w.members = cmp.Or(w.members, 3)
		if confined {
			w.name, w.label = w.name+confinedSuffix, w.label+" (confined)"
		}
		groups = append(groups, group{w})
	}
	return groups
}

// longWorkloads returns the workloads of `make bench LONG=1`.
func longWorkloads(keys int, compactInterval time.Duration) []group {
	rows := func(cpu, tail, peak target) []row {
		return []row{{"CPU µs", cpuTime, cpu}, {"p99, ms", p99, tail}, {"p99.9, ms", p999, ratioAtMost(1.2)}, {"peak memory, MiB", memory, peak}}
	}
	// The second compaction is the first to discard much, so the run continues beyond it.
	length := compactInterval * 11 / 5
	mix := workload{name: "kubernetes", label: "Kubernetes request mix", command: "kubernetes", series: "update", clients: 200, keys: 10_000, length: length, warmup: 300 * time.Millisecond,
		measure: (*bench).measureLoad, rival: etcdPlain, timings: true, rows: rows(target{}, ratioAtMost(1.2), target{}),
		flags:       []string{"--rate", "500", "--compact", "--compact-interval", compactInterval.String()},
		description: fmt.Sprintf("500 requests per second on 10,000 objects for %v, with a compaction every %v. CPU time is per request of any kind, and latency is that of updates.", length, compactInterval)}
	sizes := sizeWorkloads(keys)
	many := sizes[len(sizes)-1]
	many[0].rows = rows(ratioAtMost(0.8), ratioAtMost(1), ratioAtMost(0.15))
	many[1].rows = append(slices.Clip(many[0].rows), row{"bytes written per byte put", written, target{}})
	return slices.Concat([]group{{mix}}, sizes, []group{millionWorkloads(), {replacementWorkload()}}, catalogWorkloads())
}

// sizeWorkloads returns a read and a put workload for each of four stores, each of which has ten
// times the keys of the previous store.
func sizeWorkloads(largest int) []group {
	store := func(name string, keys, reads, puts int, warmup time.Duration) group {
		keys = max(keys, 1)
		// Both workloads use the command "mixed", so that they access the same keys.
		get := workload{name: name + "-get", label: "read among " + grouped(keys) + " keys", command: "mixed", series: "range", flags: []string{"--read-ratio", "1"},
			clients: 64, keys: keys, size: 256, total: reads, warmup: warmup,
			measure: (*bench).measureLoad, rival: etcdPlain, fills: true, rows: []row{{"CPU µs", cpuTime, target{}}},
			description: fmt.Sprintf("64 clients send %s reads of random keys with values of 256 B, %g s after the keys were written in ascending order.", grouped(reads), warmup.Seconds())}
		put := get
		put.name, put.label, put.series, put.flags = name+"-put", "put among "+grouped(keys)+" keys", "put", []string{"--read-ratio", "0"}
		put.total, put.warmup, put.timings = puts, time.Second, true
		put.description = fmt.Sprintf("64 clients then send %s puts to random keys of the same store.", grouped(puts))
		put.rows = append(put.rows, row{"peak memory, MiB", memory, target{}})
		return group{get, put}
	}
	return []group{
		store("small", largest/1000, 30_000, 100_000, time.Second),
		store("medium", largest/100, 30_000, 100_000, 2*time.Second),
		store("large", largest/10, 50_000, 100_000, 5*time.Second),
		store("many-keys", largest, 300_000, 300_000, 30*time.Second),
	}
}

// matches reports whether a name of -rows, which may contain wildcards, selects the workload.
func (w workload) matches(pattern string) bool {
	ok, _ := path.Match(pattern, strings.TrimSuffix(w.name, confinedSuffix)) // an invalid pattern selects nothing
	return ok
}

// selectGroups returns the workloads with the comma-separated names, or all if names is empty.
// Unless alone is set, it includes the workloads that fill the store for them.
func selectGroups(all []group, names string, alone bool) (selected []group, err error) {
	if names == "" {
		return all, nil
	}
	var known []string
	for _, w := range slices.Concat(all...) {
		known = append(known, strings.TrimSuffix(w.name, confinedSuffix))
	}
	wanted := strings.Split(names, ",")
	for _, name := range wanted {
		if !slices.ContainsFunc(slices.Concat(all...), func(w workload) bool { return w.matches(name) }) {
			return nil, fmt.Errorf("-rows: unknown row %q; the rows are %s", name, strings.Join(known, ", "))
		}
	}
	for _, g := range all {
		var kept group
		for _, w := range slices.Backward(g) {
			if slices.ContainsFunc(wanted, w.matches) || w.fills && len(kept) > 0 && !alone {
				kept = slices.Insert(kept, 0, w)
			}
		}
		if len(kept) > 0 {
			selected = append(selected, kept)
		}
	}
	return selected, nil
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
