//go:build kubernetes

package apiserver

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/klog/v2"

	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// shape is the size of the load.
type shape struct {
	objects  int // ConfigMaps of objectSize bytes
	watchers int // clients, each with a connection and a namespace of its own
	nodes    int // each has a Lease; a multiple of watchers
	steady   int // updates a second that both stores have to keep up with
	offered  int // updates a second that are tried for
	phase    time.Duration
}

// TestLoad puts the load of a large cluster on a real kube-apiserver, with each store in turn, and prints what it has cost.
// docs/development/kubernetes-tests.md describes the load and the rows.
func TestLoad(t *testing.T) {
	klog.SetLogger(logr.Discard())
	s := shape{
		objects:  sample.Pick(1000, 10_000),
		watchers: sample.Pick(50, 200),
		nodes:    sample.Pick(200, 2000),
		steady:   200,
		offered:  13_000,
		phase:    sample.Pick(5*time.Second, 10*time.Second),
	}
	apiserver := program(t, "kube-apiserver")
	var all report
	for turn := range sample.Pick(1, 2) {
		for _, store := range stores() {
			name := fmt.Sprint(store, " ", turn+1)
			t.Run(name, func(t *testing.T) {
				all.columns, all.store = append(all.columns, name), store
				s.turn(t, store, &all)
			})
		}
	}
	t.Logf("%s; %+v", strings.TrimSpace(run(t, apiserver, "--version")), s)
	all.publish(t)
}

// turn measures one store, from an empty directory on.
func (s shape) turn(t *testing.T, store string, r *report) {
	c := newCluster(t)
	server := c.startStore(store, "data")
	api := c.startAPI("--vmodule=cache_watcher=1") // logs each watch that it closes
	f := newFleet(t, c.config(), s)
	defer func() { r.add("failures", "%d", f.failures.Load()) }()

	// cost reports the store's CPU time for n requests, including the work that the store defers.
	cost := func(row string, n int, work func()) {
		drain(t, server)
		used := cpuTime(t, server)
		work()
		drain(t, server)
		r.cost(row, cpuTime(t, server)-used, n)
	}
	var resumed []string
	var before int64
	stepEnded := func() {
		now := f.resumed.Load()
		resumed, before = append(resumed, fmt.Sprint(now-before)), now
	}
	cost("CPU of the store per created object, µs", s.objects, func() {
		began := time.Now()
		f.writeObjects()
		r.add("objects created per second", "%.0f", float64(s.objects)/time.Since(began).Seconds())
	})
	cost("CPU of the store per updated object, µs", s.objects, f.writeObjects)
	stepEnded()
	cost("CPU of the store per created Lease, µs", s.nodes, f.createLeases)
	stepEnded()

	measure := func(rate int, steady bool) string {
		used, apiUsed := cpuTime(t, server), cpuTime(t, api)
		began := time.Now()
		latencies := f.renew(rate, steady)
		took, n := time.Since(began), float64(len(latencies))
		f.awaitEvents()
		at := fmt.Sprintf("%d per second offered: ", rate)
		if steady {
			at = fmt.Sprintf("%d per second, steady: ", rate)
			if took > s.phase+s.phase/10 {
				f.fail("the updates of %s took %s: the store or this machine is too slow", s.phase, took)
			}
		}
		r.add(at+"updates per second", "%.0f", n/max(took, s.phase).Seconds())
		r.cost(at+"CPU of the store per update, µs", cpuTime(t, server)-used, len(latencies))
		r.add(at+"CPU of the API server per update, µs", "%.0f", float64((cpuTime(t, api)-apiUsed).Microseconds())/n)
		r.add(at+"update p50 / p99, ms", "%s", percentiles(latencies))
		stepEnded()
		return at
	}
	lists := f.keepListing()
	at := measure(s.steady, true)
	r.add(at+"list of a namespace p50 / p99, ms", "%s", percentiles(lists()))
	measure(s.offered, false)

	cost("CPU of the store per list of a namespace from the watch cache, µs", listRounds*s.watchers, f.listNamespaces)
	r.add("one list of all objects, ms", "%d", f.list("", s.objects).Milliseconds())
	r.add("peak memory of the store, MiB", "%d", peakMemory(t, server)>>20)
	got, want := f.events()
	r.add("events delivered / due", "%d / %d", got, want)
	r.add("watches that had to be resumed, in steps 2 to 5", "%s", strings.Join(resumed, " + "))
	r.add("events that the closed watches could buffer", "%s", closedWatches(api.Log.String()))
	r.add("watches that the API server has paused", "%d", f.pausedWatches())

	f.stop()
	stopAPI(t, api)
	c.startAPI("--watch-cache-sizes=configmaps#0")
	cost("CPU of the store per list of all objects without the watch cache, µs", listRounds, func() {
		for range listRounds {
			listPages(t, c.config(), s.objects)
		}
	})
}

var closedWatch = regexp.MustCompile(`watcher close due to unresponsiveness.*len\(c\.input\) = (\d+)`)

// closedWatches returns the length of the full input buffer of each watch that the API server has
// closed, according to its log.
func closedWatches(log string) string {
	var sizes []string
	for _, found := range closedWatch.FindAllStringSubmatch(log, -1) {
		sizes = append(sizes, found[1])
	}
	return strings.Join(sizes, " ")
}

var watcherStalls = regexp.MustCompile(`(?m)^apiserver_watch_cache_watcher_stalls_total\{.*\} (\S+)$`)

// pausedWatches returns how often the API server has paused a watch whose buffer was full. Before
// Kubernetes 1.38, it closes such a watch instead.
func (f *fleet) pausedWatches() int {
	metrics, err := f.clients[0].RESTClient().Get().AbsPath("/metrics").DoRaw(f.ctx)
	check(f.t, err)

	sum := 0
	for _, found := range watcherStalls.FindAllSubmatch(metrics, -1) {
		n, err := strconv.ParseFloat(string(found[1]), 64)
		check(f.t, err)
		sum += int(n)
	}
	return sum
}

func percentiles(d []time.Duration) string {
	if len(d) == 0 {
		return "-"
	}
	slices.Sort(d)
	at := func(p float64) float64 { return d[int(math.Ceil(p*float64(len(d))))-1].Seconds() * 1000 }
	return fmt.Sprintf("%.1f / %.1f", at(0.5), at(0.99))
}

// report is a table with a column for each turn.
type report struct {
	columns, rows []string
	cells         map[[2]string]string
	store         string                // the store of the last column
	costs         map[[2]string]float64 // sums over all turns, by row and store
}

// cost fills a cell of the last column with the CPU time of one of n requests.
func (r *report) cost(row string, cpu time.Duration, n int) {
	if r.costs == nil {
		r.costs = map[[2]string]float64{}
	}
	micros := float64(cpu.Microseconds()) / float64(n)
	r.costs[[2]string{row, r.store}] += micros
	r.add(row, "%.0f", micros)
}

// ratio returns Holdfast's CPU time divided by etcd's, or "" if the row is not a cost or lacks the
// result of a turn.
func (r *report) ratio(row string) string {
	own, other := r.costs[[2]string{row, "Holdfast"}], r.costs[[2]string{row, "etcd"}]
	if own == 0 || other == 0 || slices.ContainsFunc(r.columns, func(c string) bool { return r.cells[[2]string{row, c}] == "" }) {
		return ""
	}
	return fmt.Sprintf("%.2f", own/other)
}

// add fills a cell of the last column.
func (r *report) add(row, format string, args ...any) {
	if r.cells == nil {
		r.cells = map[[2]string]string{}
	}
	if !slices.Contains(r.rows, row) {
		r.rows = append(r.rows, row)
	}
	r.cells[[2]string{row, r.columns[len(r.columns)-1]}] = fmt.Sprintf(format, args...)
}

// publish logs the rows in the format of record.Row, with the turns of each store in one cell.
func (r *report) publish(t *testing.T) {
	for _, row := range r.rows {
		turns := map[string][]string{}
		for _, column := range r.columns {
			store, _, _ := strings.Cut(column, " ")
			turns[store] = append(turns[store], r.cells[[2]string{row, column}])
		}
		t.Logf("figure kubernetes: %s | %s | %s | %s", row, strings.Join(turns["etcd"], "; "), strings.Join(turns["Holdfast"], "; "), r.ratio(row))
	}
}

// procFields returns the words that follow the last mark in a file of the process in /proc.
func procFields(t *testing.T, p *testkit.Process, file, mark string) []string {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.Pid(), file))
	check(t, err)
	at := strings.LastIndex(string(text), mark)
	if at < 0 {
		t.Fatalf("%s of %s has no %q", file, p, mark)
	}
	return strings.Fields(string(text[at+len(mark):]))
}

// cpuTime returns the time that the process has run, in the kernel and outside.
func cpuTime(t *testing.T, p *testkit.Process) (sum time.Duration) {
	t.Helper()
	// The file "stat" counts only hundredths of a second. The threads of a Go server do not exit.
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", p.Pid()))
	check(t, err)
	for _, file := range threads {
		text, err := os.ReadFile(file)
		check(t, err)
		var ran time.Duration
		_, err = fmt.Sscanf(string(text), "%d", &ran)
		check(t, err)
		sum += ran
	}
	if sum == 0 {
		t.Fatalf("the kernel reports no CPU time for %s", p)
	}
	return sum
}

// peakMemory returns the most bytes that the process has had in memory, those of mapped files among them.
func peakMemory(t *testing.T, p *testkit.Process) int {
	t.Helper()
	kib, err := strconv.Atoi(procFields(t, p, "status", "VmHWM:")[0])
	check(t, err)
	return kib << 10
}

// drain gives a store up to three seconds for work that it has put off, which would be charged to the next measurement.
func drain(t *testing.T, p *testkit.Process) {
	t.Helper()
	for range 10 {
		before := cpuTime(t, p)
		sleep(t.Context(), 300*time.Millisecond)
		if cpuTime(t, p)-before <= 10*time.Millisecond {
			return
		}
	}
}
