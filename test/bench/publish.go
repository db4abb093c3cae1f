package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// results holds everything that one run measured. The page is computed from it.
type results struct {
	Long            bool          `json:"long,omitempty"`
	Keys            int           `json:"keys,omitempty"`
	CompactInterval time.Duration `json:"compactIntervalNs,omitempty"`
	Rounds          int           `json:"rounds,omitempty"`
	Conditions      [][2]string   `json:"conditions,omitempty"` // pairs of a name and a value
	// Repeated maps the workloads that a later run has replaced to a description of that run.
	Repeated map[string]string `json:"repeated,omitempty"`
	Samples  []sample          `json:"samples,omitempty"`
}

// sample is one measurement.
type sample struct {
	Round    int    `json:"round"`
	Workload string `json:"workload"`
	Server   string `json:"server"`
	// Problem completes a sentence about the workload that says why there are no figures.
	Problem string `json:"problem,omitempty"`
	// CPU is the CPU time of all members per request or per watch event.
	CPU       float64 `json:"cpuUs,omitempty"`
	PerSecond float64 `json:"perSecond,omitempty"`
	P50       float64 `json:"p50Ms,omitempty"`
	P99       float64 `json:"p99Ms,omitempty"`
	P999      float64 `json:"p999Ms,omitempty"`
	// MiB is the resident size of the largest member: the peak under `holdfast bench`, and otherwise
	// the value at the end.
	MiB      float64          `json:"memoryMiB,omitempty"`
	Written  float64          `json:"writtenPerPayloadByte,omitempty"`
	Failures map[string]int64 `json:"failures,omitempty"`
	// SeriesP99 holds the p99 latency of each series of the Kubernetes mix.
	SeriesP99 map[string]float64 `json:"seriesP99Ms,omitempty"`

	Seconds    float64 `json:"seconds,omitempty"`
	DiskMiB    float64 `json:"diskMiB,omitempty"`
	LogicalMiB float64 `json:"logicalMiB,omitempty"`

	// These fields describe the quiet client during a fault of the leader.
	Pause           float64 `json:"pauseMs,omitempty"`
	Slowest         float64 `json:"slowestThroughFollowerMs,omitempty"`
	FailedAtLeader  int     `json:"failedAtLeader,omitempty"`
	FailedElsewhere int     `json:"failedElsewhere,omitempty"`
	Trace           *trace  `json:"trace,omitempty"`
}

// trace holds every request of the quiet client.
type trace struct {
	Start     float64   `json:"startMs"` // of the first request, relative to the fault
	Latencies []float64 `json:"latenciesMs"`
	Failed    []int     `json:"failed,omitempty"` // indexes into Latencies
}

func (r *results) groups() []group {
	if r.Long {
		return longWorkloads(r.Keys, r.CompactInterval)
	}
	return standardWorkloads()
}

// target returns the name of the make target that produces the results.
func (r *results) target() string {
	if r.Long {
		return "bench-long"
	}
	return "bench"
}

// file returns the name of the file of samples, relative to test/bench.
func (r *results) file() string {
	if r.Long {
		return "benchmarks-long.json"
	}
	return "benchmarks.json"
}

func load(name string) (r results, err error) {
	data, err := os.ReadFile(name)
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(data, &r); err != nil {
		return r, fmt.Errorf("%s: %w", name, err)
	}
	return r, nil
}

// save replaces a file with the results.
func (r *results) save(name string) error {
	data, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	data = regexp.MustCompile(`\n +(\d)`).ReplaceAll(data, []byte("$1")) // an array of numbers takes one line
	if err := os.WriteFile(name+".new", append(data, '\n'), 0o644); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}

// replace takes the samples of the named workloads from a later run. It keeps the samples of a
// workload that the later run could not measure.
func (r *results) replace(later results, names []string) {
	var run []string
	for _, c := range later.Conditions {
		if slices.Contains([]string{"date", "Holdfast", "command"}, c[0]) {
			run = append(run, c[1])
		}
	}
	if r.Repeated == nil {
		r.Repeated = map[string]string{}
	}
	for _, name := range names {
		if len(later.samples(name, holdfast)) == 0 {
			continue
		}
		r.Repeated[name] = strings.Join(run, "; ")
		r.Samples = slices.DeleteFunc(r.Samples, func(s sample) bool { return s.Workload == name })
		for _, s := range later.Samples {
			if s.Workload == name {
				r.Samples = append(r.Samples, s)
			}
		}
	}
}

// publish saves the samples, and updates the pages and the chart.
func (b *bench) publish() (err error) {
	r := b.results
	if b.rows != "" {
		if r, err = load(r.file()); err != nil {
			return err
		}
		if r.Keys != b.results.Keys || r.CompactInterval != b.results.CompactInterval {
			return fmt.Errorf("%s was measured with -keys %d -compact-interval %v", r.file(), r.Keys, r.CompactInterval)
		}
		r.replace(b.results, strings.Split(b.rows, ","))
	}
	if err := r.save(r.file()); err != nil {
		return err
	}
	for name, section := range r.sections(b.write) {
		page, err := r.page(name, section)
		if err != nil {
			return err
		}
		if err := os.WriteFile(name, page, 0o644); err != nil {
			return err
		}
	}
	if chart := r.chart(); chart != "" {
		return os.WriteFile(filepath.Join(filepath.Dir(b.write), chartFile), []byte(chart), 0o644)
	}
	return nil
}

// sections returns the generated section of each page, given the path of the benchmark page.
func (r *results) sections(page string) map[string]string {
	dir := filepath.Dir(page)
	all := map[string]string{page: r.section(), filepath.Join(dir, "../development/performance.md"): r.targets()}
	if !r.Long {
		all[filepath.Join(dir, "../../README.md")] = r.highlights()
	}
	return all
}

// page returns the named page with its generated section replaced.
func (r *results) page(name, section string) ([]byte, error) {
	old, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	begin, end := "<!-- "+r.target()+": generated from here -->", "<!-- "+r.target()+": generated to here -->"
	head, rest, found := bytes.Cut(old, []byte(begin))
	_, tail, closed := bytes.Cut(rest, []byte(end))
	if !found || !closed {
		return nil, fmt.Errorf("%s: the markers %q and %q are missing", name, begin, end)
	}
	return fmt.Appendf(nil, "%s%s\n\n%s\n%s%s", head, begin, section, end, tail), nil
}
