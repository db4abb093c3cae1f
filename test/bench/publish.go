package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// results holds everything that one run measured. The page is computed from it.
type results struct {
	Long            bool          `json:"long,omitempty"`
	Keys            int           `json:"keys,omitempty"`
	CompactInterval time.Duration `json:"compactIntervalNs,omitempty"`
	Conditions      [][2]string   `json:"conditions,omitempty"` // pairs of a name and a value
	Notes           []string      `json:"notes,omitempty"`
	Samples         []sample      `json:"samples,omitempty"`
}

// sample is one measurement.
type sample struct {
	Round    int    `json:"round"`
	Workload string `json:"workload"`
	Server   string `json:"server"`
	// CPU is the CPU time of all members per request, per watch event or per idle second.
	CPU       float64 `json:"cpuUs"`
	PerSecond float64 `json:"perSecond,omitempty"`
	P50       float64 `json:"p50Ms,omitempty"`
	P99       float64 `json:"p99Ms,omitempty"`
	P999      float64 `json:"p999Ms,omitempty"`
	// MiB is the resident size of the largest member: the peak under load, or the last idle value.
	MiB      float64          `json:"memoryMiB,omitempty"`
	Written  float64          `json:"writtenPerPayloadByte,omitempty"`
	Failed   int64            `json:"failed,omitempty"`
	Failures map[string]int64 `json:"failures,omitempty"`
	// SeriesP99 holds the p99 latency of each series of the Kubernetes mix.
	SeriesP99 map[string]float64 `json:"seriesP99Ms,omitempty"`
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

// publish saves the samples, and updates the page and the chart.
func (b *bench) publish() error {
	r := &b.results
	if b.from == "" {
		data, err := json.MarshalIndent(r, "", " ")
		if err != nil {
			return err
		}
		if err := os.WriteFile(r.file(), append(data, '\n'), 0o644); err != nil {
			return err
		}
	}
	old, err := os.ReadFile(b.write)
	if err != nil {
		return err
	}
	page, err := r.page(old)
	if err != nil {
		return fmt.Errorf("%s: %w", b.write, err)
	}
	if err := os.WriteFile(b.write, page, 0o644); err != nil {
		return err
	}
	if chart := r.chart(); chart != "" {
		return os.WriteFile(filepath.Join(filepath.Dir(b.write), chartFile), []byte(chart), 0o644)
	}
	return nil
}

// page returns the page with the generated section of these results replaced.
func (r *results) page(old []byte) ([]byte, error) {
	begin, end := "<!-- "+r.target()+": generated from here -->", "<!-- "+r.target()+": generated to here -->"
	head, rest, found := bytes.Cut(old, []byte(begin))
	_, tail, closed := bytes.Cut(rest, []byte(end))
	if !found || !closed {
		return nil, fmt.Errorf("the markers %q and %q are missing", begin, end)
	}
	return fmt.Appendf(nil, "%s%s\n\n%s\n%s%s", head, begin, r.section(), end, tail), nil
}
