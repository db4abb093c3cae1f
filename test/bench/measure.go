package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// report is what is read of the JSON of `holdfast bench`.
type report struct {
	Series []struct {
		Name      string  `json:"name"`
		Request   bool    `json:"request"`
		Count     int64   `json:"count"`
		PerSecond float64 `json:"perSecond"`
		Latency   *struct {
			P50  float64 `json:"p50"`
			P99  float64 `json:"p99"`
			P999 float64 `json:"p999"`
		} `json:"latencyMs"`
		Failures []struct {
			Kind  string `json:"kind"`
			Count int64  `json:"count"`
		} `json:"failures"`
	} `json:"series"`
	Servers []struct {
		PeakRSSBytes float64 `json:"peakRSSBytes"`
	} `json:"servers"`
	Cost *struct {
		CPUPerRequest     float64 `json:"cpuPerRequestUs"`
		CPUPerObserved    float64 `json:"cpuPerObservedUs"`
		WrittenPerPayload float64 `json:"writtenPerPayloadByte"`
	} `json:"cost"`
}

// measureLoad measures with `holdfast bench`.
func (b *bench) measureLoad(ctx context.Context, c *cluster, w workload) (sample, error) {
	var before histograms
	var scrapeErr error
	progress := &progressLog{measuring: func() { // filling the store does not count
		if w.timings {
			before, scrapeErr = c.scrape()
		}
	}}
	cmd := exec.CommandContext(ctx, b.binary, b.arguments(c, w)...)
	cmd.Stderr = progress
	out, err := cmd.Output()
	if err := cmp.Or(err, scrapeErr); err != nil {
		return sample{}, fmt.Errorf("holdfast bench %s: %w\n%s%s", w.command, err, progress.text, out)
	}
	s, err := parseReport(out, w)
	if err == nil && w.timings {
		err = c.setTimings(&s, before)
	}
	if err != nil || w.total == 0 || w.series != "put" {
		return s, err
	}
	// Flushes and compactions that are still running belong to the cost of the puts.
	rest, err := c.drain(ctx)
	s.CPU += rest.Seconds() * 1e6 / float64(w.total)
	return s, err
}

func (b *bench) measureIdle(ctx context.Context, c *cluster, _ workload) (s sample, err error) {
	if _, err := c.drain(ctx); err != nil {
		return s, err
	}
	s.MiB, err = c.memory("VmRSS")
	return s, err
}

// arguments returns the command line of `holdfast bench` for a workload.
func (b *bench) arguments(c *cluster, w workload) []string {
	args := []string{"bench", w.command, "--endpoints", strings.Join(c.Endpoints(), ","), "--output", "json", "--keep", "--ignore-quota", "--seed", "1", "--timeout", "30s",
		"--warmup", w.warmup.String(), "--keys", strconv.Itoa(w.keys), "--clients", strconv.Itoa(w.clients), "--conns", strconv.Itoa(connections(w.clients))}
	if w.size > 0 {
		args = append(args, "--value-size", strconv.Itoa(w.size))
	}
	if w.total > 0 {
		args = append(args, "--total", strconv.Itoa(w.total))
	} else {
		args = append(args, "--duration", w.length.String())
	}
	args = append(args, c.credentials()...)
	for _, m := range c.Members {
		args = append(args, "--server-pid", strconv.Itoa(m.Pid()))
	}
	return append(args, w.flags...)
}

// connections returns the number of connections that the clients share.
func connections(clients int) int { return max(clients/8, 1) }

// parseReport extracts the figures of a workload from the output of `holdfast bench`.
func parseReport(out []byte, w workload) (sample, error) {
	var r report
	if err := json.Unmarshal(out, &r); err != nil {
		return sample{}, fmt.Errorf("the report of holdfast bench: %w", err)
	}
	if r.Cost == nil || len(r.Servers) == 0 {
		return sample{}, errors.New("the report contains no resource usage of the servers")
	}
	s := sample{CPU: r.Cost.CPUPerRequest, Written: r.Cost.WrittenPerPayload, Failures: map[string]int64{}, SeriesP99: map[string]float64{}}
	events := w.series == "delivery"
	if events {
		s.CPU = r.Cost.CPUPerObserved
	}
	for _, one := range r.Series {
		for _, f := range one.Failures {
			s.Failures[one.Name+": "+f.Kind] += f.Count
		}
		if one.Request != events {
			s.PerSecond += one.PerSecond
		}
		if one.Latency != nil && one.Name == w.series {
			s.P50, s.P99, s.P999 = one.Latency.P50, one.Latency.P99, one.Latency.P999
		}
		if one.Latency != nil && w.command == "kubernetes" {
			s.SeriesP99[one.Name] = one.Latency.P99
		}
	}
	for _, one := range r.Servers {
		s.MiB = max(s.MiB, one.PeakRSSBytes/(1<<20))
	}
	return s, nil
}

// toolArguments returns the command line of etcd's benchmark tool for puts.
func toolArguments(c *cluster, w workload, conns, total int) []string {
	return append(c.credentials(), "--endpoints", strings.Join(c.Endpoints(), ","), "--conns", strconv.Itoa(conns), "--clients", strconv.Itoa(w.clients),
		"put", "--key-size", "8", "--val-size", strconv.Itoa(w.size), "--key-space-size", strconv.Itoa(w.keys), "--total", strconv.Itoa(total))
}

// measurePuts measures with etcd's benchmark tool.
func (b *bench) measurePuts(ctx context.Context, c *cluster, w workload) (s sample, err error) {
	if c.server == floor { // it has no background work to average over
		w = w.scaled(0.2)
	}
	var out string
	used, err := c.cpuDuring(func() (err error) {
		if out, err = testkit.Output(exec.CommandContext(ctx, b.tool, toolArguments(c, w, connections(w.clients), w.total)...)); err == nil && c.server != floor {
			_, err = c.drain(ctx) // flushes and compactions belong to the cost of the puts
		}
		return err
	})
	if err != nil {
		return s, err
	}
	if s.PerSecond, err = strconv.ParseFloat(field(out, "Requests/sec"), 64); err != nil || strings.Contains(out, "Error distribution") {
		return s, fmt.Errorf("etcd's benchmark tool failed:\n%s", out)
	}
	s.CPU = used.Seconds() * 1e6 / float64(w.total)
	for percentile, to := range map[string]*float64{"50": &s.P50, "99": &s.P99, "99.9": &s.P999} {
		_, rest, _ := strings.Cut(out, " "+percentile+"% in ")
		if _, err := fmt.Sscan(rest, to); err == nil { // a short run has no p99.9
			*to *= 1e3
		}
	}
	s.MiB, err = c.memory("VmRSS")
	return s, err
}

// measureLoop measures clients that run in this process.
func (c *cluster) measureLoop(ctx context.Context, w workload, clients []func(n int) error) (sample, error) {
	if _, err := closedLoop(ctx, clients, w.warmup); err != nil {
		return sample{}, err
	}
	begin := time.Now()
	var latencies []time.Duration
	used, err := c.cpuDuring(func() (err error) {
		latencies, err = closedLoop(ctx, clients, w.length)
		return err
	})
	if err != nil {
		return sample{}, err
	}
	n := float64(len(latencies))
	s := sample{CPU: used.Seconds() * 1e6 / n, PerSecond: n / time.Since(begin).Seconds()}
	s.setLatencies(latencies)
	return s, nil
}

func (s *sample) setLatencies(all []time.Duration) {
	if slices.Sort(all); len(all) > 0 {
		quantile := func(q float64) float64 { return millis(all[int(math.Ceil(q*float64(len(all))))-1]) }
		s.P50, s.P99, s.P999 = quantile(0.5), quantile(0.99), quantile(0.999)
	}
}

// closedLoop calls each client repeatedly for length, and at least once. It returns the latencies.
// A client stops at its first error.
func closedLoop(ctx context.Context, clients []func(n int) error, length time.Duration) ([]time.Duration, error) {
	latencies, errs := make([][]time.Duration, len(clients)), make([]error, len(clients))
	end := time.Now().Add(length)
	var wg sync.WaitGroup
	for i, send := range clients {
		wg.Go(func() {
			for n := i; ; n++ {
				begin := time.Now()
				errs[i] = cmp.Or(send(n), ctx.Err())
				latencies[i] = append(latencies[i], time.Since(begin))
				if errs[i] != nil || time.Now().After(end) {
					return
				}
			}
		})
	}
	wg.Wait()
	return slices.Concat(latencies...), cmp.Or(errs...)
}
