package apiserver

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/klog/v2"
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

// TestLoad puts the load of a large cluster on a real kube-apiserver, with Holdfast and with etcd in turns, and prints what it has cost.
// docs/compat/kubernetes.md describes the load and the rows.
func TestLoad(t *testing.T) {
	if os.Getenv("HOLDFAST_LOAD") == "" {
		t.Skip("make test-kubernetes-load runs it")
	}
	klog.SetLogger(logr.Discard())
	s := shape{
		objects: setting(t, "OBJECTS", 10_000), watchers: setting(t, "WATCHERS", 200), nodes: setting(t, "NODES", 2000),
		steady: setting(t, "STEADY", 200), offered: setting(t, "RATE", 13_000), phase: time.Duration(setting(t, "PHASE", 10)) * time.Second,
	}
	if s.nodes%s.watchers != 0 {
		t.Fatalf("NODES (%d) has to be a multiple of WATCHERS (%d)", s.nodes, s.watchers)
	}
	binaries := stores(t, t.TempDir())
	binaries["kube-apiserver"] = cached(t, "kube-apiserver", "KUBE_APISERVER")
	var all report
	for turn := range setting(t, "TURNS", 2) {
		for _, store := range contenders {
			name := fmt.Sprint(store.name, " ", turn+1)
			t.Run(name, func(t *testing.T) {
				all.columns = append(all.columns, name)
				s.turn(t, store, binaries, &all)
			})
		}
	}
	fmt.Printf("\n%s; %d objects of %d bytes, %d watching clients, %d nodes, %s at each rate\n\n%s\n",
		strings.TrimSpace(run(t, binaries["kube-apiserver"], "--version")), s.objects, objectSize, s.watchers, s.nodes, s.phase, &all)
}

// turn measures one store, from an empty directory on.
func (s shape) turn(t *testing.T, store contender, binaries map[string]string, r *report) {
	c := newCluster(t, binaries)
	server := store.start(c, "data")
	api := c.startAPI()
	f := newFleet(t, c.config(), s)
	defer func() { r.add("failures", "%d", f.failures.Load()) }()

	began, used := time.Now(), server.cpu(t)
	f.createObjects()
	r.add("creating the objects: a second", "%.0f", float64(s.objects)/time.Since(began).Seconds())
	f.createLeases()
	server.settle(t)
	r.add("creating objects and Leases: CPU of the store, s", "%.2f", (server.cpu(t) - used).Seconds())

	measure := func(rate int, steady bool) string {
		used, apiUsed := server.cpu(t), api.cpu(t)
		began := time.Now()
		latencies := f.renew(rate, steady)
		took, n := time.Since(began), float64(len(latencies))
		f.awaitEvents()
		at := fmt.Sprintf("%d a second offered: ", rate)
		if steady {
			at = fmt.Sprintf("%d a second, steady: ", rate)
			if took > s.phase+s.phase/10 {
				f.fail("the updates of %s took %s: STEADY is too high for this machine", s.phase, took)
			}
		}
		r.add(at+"updates a second", "%.0f", n/max(took, s.phase).Seconds())
		r.add(at+"CPU of the store per update, µs", "%.0f", float64((server.cpu(t)-used).Microseconds())/n)
		r.add(at+"CPU of the API server per update, µs", "%.0f", float64((api.cpu(t)-apiUsed).Microseconds())/n)
		r.add(at+"update p50 / p99, ms", "%s", percentiles(latencies))
		return at
	}
	lists := f.keepListing()
	at := measure(s.steady, true)
	r.add(at+"list of a namespace p50 / p99, ms", "%s", percentiles(lists()))
	measure(s.offered, false)

	r.add("one list of all objects, ms", "%d", f.list("", s.objects).Milliseconds())
	r.add("peak memory of the store, MiB", "%d", server.peak(t)>>20)
	got, want := f.events()
	r.add("events delivered / due", "%d / %d", got, want)
	r.add("watches that had to be resumed", "%d", f.resumed.Load())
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

func (r *report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "| | %s |\n|---|%s\n", strings.Join(r.columns, " | "), strings.Repeat("---:|", len(r.columns)))
	for _, row := range r.rows {
		fmt.Fprintf(&b, "| %s |", row)
		for _, column := range r.columns {
			fmt.Fprintf(&b, " %s |", r.cells[[2]string{row, column}])
		}
		b.WriteString("\n")
	}
	return b.String()
}

// fields returns the words that follow the last mark in a file of the process in /proc.
func (p *process) fields(t *testing.T, file, mark string) []string {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.cmd.Process.Pid, file))
	check(t, err)
	at := strings.LastIndex(string(text), mark)
	if at < 0 {
		t.Fatalf("%s of %s has no %q", file, p.name, mark)
	}
	return strings.Fields(string(text[at+len(mark):]))
}

// cpu returns the time that the process has run, in the kernel and outside.
func (p *process) cpu(t *testing.T) (sum time.Duration) {
	t.Helper()
	for _, field := range p.fields(t, "stat", ")")[11:13] { // utime and stime, in hundredths of a second
		ticks, err := strconv.Atoi(field)
		check(t, err)
		sum += time.Duration(ticks) * 10 * time.Millisecond
	}
	return sum
}

// peak returns the most bytes that the process has had in memory, those of mapped files among them.
func (p *process) peak(t *testing.T) int {
	t.Helper()
	kib, err := strconv.Atoi(p.fields(t, "status", "VmHWM:")[0])
	check(t, err)
	return kib << 10
}

// settle gives a store up to three seconds for work that it has put off, which would be charged to the next measurement.
func (p *process) settle(t *testing.T) {
	t.Helper()
	for range 10 {
		before := p.cpu(t)
		sleep(t.Context(), 300*time.Millisecond)
		if p.cpu(t)-before <= 10*time.Millisecond {
			return
		}
	}
}
