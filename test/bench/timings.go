package main

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// Holdfast reports its applies in commitHistogram. etcd reports the commits of its database there,
// which block applies, and the applies themselves in applyHistogram.
const (
	syncHistogram   = "etcd_disk_wal_fsync_duration_seconds"
	commitHistogram = "etcd_disk_backend_commit_duration_seconds"
	applyHistogram  = "etcd_server_apply_duration_seconds"
)

// bucket is a range of durations. To is 0 if there is no upper bound.
type bucket struct {
	From float64 `json:"fromMs"`
	To   float64 `json:"toMs,omitempty"`
}

func (b *bucket) String() string {
	switch {
	case b == nil:
		return ""
	case b.To == 0:
		return "above " + digits(b.From)
	}
	return digits(b.From) + " to " + digits(b.To)
}

// histograms holds cumulative counts by name and upper bound in seconds, summed over other labels.
type histograms map[string]map[float64]float64

func parseHistograms(metrics string) (histograms, error) {
	h := histograms{}
	for _, m := range regexp.MustCompile(`(?m)^(\w+)_bucket\{.*\ble="([^"]+)".*\} (\S+)$`).FindAllStringSubmatch(metrics, -1) {
		bound, boundErr := strconv.ParseFloat(m[2], 64)
		count, countErr := strconv.ParseFloat(m[3], 64)
		if err := errors.Join(boundErr, countErr); err != nil {
			return nil, fmt.Errorf("the histogram %s: %w", m[1], err)
		}
		if h[m[1]] == nil {
			h[m[1]] = map[float64]float64{}
		}
		h[m[1]][bound] += count
	}
	return h, nil
}

// slowestSince returns the highest bucket of the named histograms that has grown, or nil.
func (h histograms) slowestSince(before histograms, names ...string) (slowest *bucket) {
	for _, name := range names {
		var from, faster float64
		for _, bound := range slices.Sorted(maps.Keys(h[name])) {
			added, to := h[name][bound]-before[name][bound], math.Round(bound*1e6)/1e3
			if math.IsInf(bound, 1) {
				to = 0
			}
			if added > faster && (slowest == nil || from > slowest.From) {
				slowest = &bucket{from, to}
			}
			from, faster = to, added
		}
	}
	return slowest
}

// scrape reads the histograms of the first member.
func (c *cluster) scrape() (histograms, error) {
	status, metrics, err := c.Members[0].Request(clustertest.Client, "GET /metrics", "")
	if err != nil {
		return nil, err
	}
	if status != http.StatusOK {
		return nil, fmt.Errorf("GET /metrics returned status %d", status)
	}
	return parseHistograms(metrics)
}

// setTimings records the slowest log sync and apply since an earlier scrape.
func (c *cluster) setTimings(s *sample, before histograms) error {
	if before == nil {
		return errors.New("holdfast bench did not announce the start of its measurement")
	}
	after, err := c.scrape()
	s.SlowestSync = after.slowestSince(before, syncHistogram)
	s.SlowestApply = after.slowestSince(before, commitHistogram, applyHistogram)
	return err
}

// progressLog collects the standard error of `holdfast bench`, and calls measuring once, when the
// command has filled the store.
type progressLog struct {
	text      []byte
	measuring func()
}

func (p *progressLog) Write(data []byte) (int, error) {
	if p.text = append(p.text, data...); p.measuring != nil && bytes.Contains(p.text, []byte("measuring")) {
		p.measuring()
		p.measuring = nil
	}
	return len(data), nil
}

// timings writes a table of the rounds that have recorded their slowest log sync and apply.
func (r *results) timings(w *strings.Builder) {
	var rows strings.Builder
	for _, load := range r.workloads() {
		for _, server := range serverNames {
			for i, s := range r.samples(load.name, server) {
				if s.SlowestSync != nil {
					line(&rows, fmt.Sprintf("`%s` on %s", load.name, strings.Replace(server, holdfast, "Holdfast", 1)), strconv.Itoa(i+1),
						digits(s.P99), digits(s.P999), s.SlowestSync.String(), s.SlowestApply.String())
				}
			}
		}
	}
	if rows.Len() == 0 {
		return
	}
	r.heading(w, "Slowest sync and apply")
	w.WriteString("Each range is the highest bucket of the server's histogram that grew during the round.\n\n")
	header(w, "Workload", "Round", "p99, ms", "p99.9, ms", "Slowest log sync, ms", "Slowest apply, ms")
	w.WriteString(rows.String())
}
