package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"
)

// results holds the rounds of one run, or of all published runs. The pages are computed from it.
type results struct {
	Long            bool          `json:"long,omitempty"`
	Keys            int           `json:"keys,omitempty"`
	CompactInterval time.Duration `json:"compactIntervalNs,omitempty"`
	Runs            []runInfo     `json:"runs,omitempty"` // from the oldest to the latest
	Misses          []miss        `json:"misses,omitempty"`
	Samples         []sample      `json:"samples,omitempty"`
}

// runInfo describes one invocation of the benchmark.
type runInfo struct {
	Started    string      `json:"started"` // in RFC 3339 and UTC; it identifies the run
	Code       string      `json:"code"`    // see codeDigest
	Shortened  bool        `json:"shortened,omitempty"`
	Rounds     int         `json:"rounds"`
	Conditions [][2]string `json:"conditions"` // pairs of a name and a value
}

// condition returns the value of a condition.
func (r runInfo) condition(name string) string {
	for _, c := range r.Conditions {
		if c[0] == name {
			return c[1]
		}
	}
	return ""
}

// sample is one measurement.
type sample struct {
	Run      string `json:"run"` // runInfo.Started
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
	// MiB is the resident size of the largest member: the peak under `holdfast bench` or a fleet, and
	// otherwise the value at the end.
	MiB      float64          `json:"memoryMiB,omitempty"`
	Written  float64          `json:"writtenPerPayloadByte,omitempty"`
	Failures map[string]int64 `json:"failures,omitempty"`
	// SeriesP99 holds the p99 latency of each series of the Kubernetes mix.
	SeriesP99 map[string]float64 `json:"seriesP99Ms,omitempty"`
	// SlowestSync and SlowestApply are the highest histogram buckets that grew during the load.
	SlowestSync  *bucket `json:"slowestSync,omitempty"`
	SlowestApply *bucket `json:"slowestApply,omitempty"`

	Seconds    float64 `json:"seconds,omitempty"`
	DiskMiB    float64 `json:"diskMiB,omitempty"`
	LogicalMiB float64 `json:"logicalMiB,omitempty"`

	// These fields describe the quiet client during a fault of the leader.
	Pause           float64 `json:"pauseMs,omitempty"`
	Slowest         float64 `json:"slowestThroughFollowerMs,omitempty"`
	FailedAtLeader  int     `json:"failedAtLeader,omitempty"`
	FailedElsewhere int     `json:"failedElsewhere,omitempty"`
	Trace           *trace  `json:"trace,omitempty"`

	// These fields describe an overload workload, whose fleet ran for Seconds.
	Answers     int     `json:"answers,omitempty"`
	HashRate    float64 `json:"hashesPerCoreSecond,omitempty"`
	CPUSeconds  float64 `json:"cpuSeconds,omitempty"`
	Recovery    float64 `json:"secondsUntilHealthy,omitempty"`
	FailedQuiet int     `json:"failedQuiet,omitempty"`
	Elections   int     `json:"elections,omitempty"`
	LostLeases  int     `json:"lostLeases,omitempty"`
	Exited      int     `json:"exited,omitempty"`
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

// publish adds the samples to the published results, and updates the pages and the chart.
func (b *bench) publish() error {
	r, err := load(b.results.file())
	if err != nil {
		return err
	}
	if err := r.merge(b.results); err != nil {
		return fmt.Errorf("the results are not added to %s: %w", r.file(), err)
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
	if file, chart := r.chart(); chart != "" {
		return os.WriteFile(filepath.Join(filepath.Dir(b.write), file), []byte(chart), 0o644)
	}
	return nil
}

// sections returns the generated section of each page, given the path of the benchmark page.
func (r *results) sections(page string) map[string]string {
	dir := filepath.Dir(page)
	return map[string]string{
		page: r.section(),
		filepath.Join(dir, "../development/performance.md"): r.targets(),
		filepath.Join(dir, "../../README.md"):               r.highlights(),
	}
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
