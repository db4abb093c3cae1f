package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"
)

// results holds the rounds of one run. The report and the pages are computed from it.
type results struct {
	Long            bool          `json:"long,omitempty"`
	Confined        bool          `json:"confined,omitempty"`
	Keys            int           `json:"keys,omitempty"`
	CompactInterval time.Duration `json:"compactIntervalNs,omitempty"`
	Rounds          int           `json:"rounds"`
	Conditions      [][2]string   `json:"conditions"` // pairs of a name and a value
	Samples         []sample      `json:"samples,omitempty"`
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

// groups returns all workloads of this kind of run.
func (r *results) groups() []group {
	switch {
	case r.Long:
		return longWorkloads(r.Keys, r.CompactInterval)
	case r.Confined:
		return overloadWorkloads(true)
	}
	return standardWorkloads()
}

func (r *results) workloads() []workload { return slices.Concat(r.groups()...) }

// kind names the run in its files, and in the markers of the sections that it generates.
func (r *results) kind() string {
	switch {
	case r.Long:
		return "bench-long"
	case r.Confined:
		return "bench-confined"
	}
	return "bench"
}

// command returns the command for a complete run of this kind.
func (r *results) command() string {
	switch {
	case r.Long:
		return "make bench LONG=1"
	case r.Confined:
		return "make bench CONFINE=1"
	}
	return "make bench"
}

// save writes the report to NAME.md, and the rounds to NAME.json.
func (r *results) save(name string) error {
	data, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	data = regexp.MustCompile(`\n +(\d)`).ReplaceAll(data, []byte("$1")) // An array of numbers takes one line.

	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(name+".json", append(data, '\n'), 0o644); err != nil {
		return err
	}
	return os.WriteFile(name+".md", []byte(r.report()), 0o644)
}
