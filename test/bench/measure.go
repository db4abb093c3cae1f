package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"time"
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
		Failed   int64 `json:"failed"`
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

// measure runs one workload.
func (b *bench) measure(ctx context.Context, c *cluster, w workload) (sample, error) {
	switch {
	case w.command == idle:
		return measureIdle(ctx, c, w)
	case w.againstConsul():
		return measureAgent(ctx, c, w)
	case b.generator == "etcd":
		return b.measureByTool(ctx, c, w)
	}
	args := b.arguments(c, w)
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, b.binary, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return sample{}, fmt.Errorf("%s %s: %w\n%s%s", b.binary, strings.Join(args, " "), err, stderr.String(), out)
	}
	var r report
	if err := json.Unmarshal(out, &r); err != nil {
		return sample{}, fmt.Errorf("the report of holdfast bench: %w", err)
	}
	s, err := r.sample(w)
	if err != nil || w.total == 0 || w.series != "put" {
		return s, err
	}
	// Flushes and compactions that are still running belong to the cost of the puts.
	rest, err := c.drain(ctx)
	s.CPU += rest.Seconds() * 1e6 / float64(w.total)
	return s, err
}

func measureIdle(ctx context.Context, c *cluster, w workload) (sample, error) {
	pause(ctx, w.warmup)
	begin := time.Now()
	used, err := c.cpuOver(ctx, w.length)
	if err != nil {
		return sample{}, err
	}
	s := sample{CPU: used.Seconds() * 1e6 / time.Since(begin).Seconds()}
	s.MiB, err = c.memory("VmRSS")
	return s, err
}

// arguments returns the command line of `holdfast bench` for a workload.
func (b *bench) arguments(c *cluster, w workload) []string {
	args := []string{"bench", w.command, "--endpoints", strings.Join(c.Endpoints(), ","), "--output", "json", "--keep", "--seed", "1", "--timeout", "30s",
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

// connections returns the number of connections that the clients share. As in etcd's published
// figures, 1,000 clients use 100 connections.
func connections(clients int) int { return min(max(clients/8, 1), 100) }

// sample extracts the figures of a workload from the report.
func (r *report) sample(w workload) (sample, error) {
	if r.Cost == nil || len(r.Servers) == 0 {
		return sample{}, errors.New("the report contains no resource usage of the servers")
	}
	s := sample{CPU: r.Cost.CPUPerRequest, Written: r.Cost.WrittenPerPayload, Failures: map[string]int64{}, SeriesP99: map[string]float64{}}
	events := w.series == "delivery"
	if events {
		s.CPU = r.Cost.CPUPerObserved
	}
	for _, one := range r.Series {
		s.Failed += one.Failed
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

var (
	ratePattern    = regexp.MustCompile(`Requests/sec:\s+([0-9.]+)`)
	totalPattern   = regexp.MustCompile(`Total:\s+([0-9.]+) secs`)
	latencyPattern = regexp.MustCompile(`(?m)^\s*(50|99|99\.9)% in ([0-9.]+) secs`)
)

// toolKey is what the tool's range load reads.
const toolKey = "benchkey"

// putToolKey writes toolKey: the tool reads only a key that somebody wrote.
func (b *bench) putToolKey(ctx context.Context, c *cluster, w workload) error {
	args := []string{"ctl", "--endpoints", c.Endpoints()[0]}
	args = append(args, c.credentials()...)
	out, err := exec.CommandContext(ctx, b.binary, append(args, "put", toolKey, strings.Repeat("v", w.size))...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("writing the key to read: %w\n%s", err, out)
	}
	return nil
}

// toolRequests is the number of requests for a timed workload, because etcd's tool has no duration.
const toolRequests = 50_000

// measureByTool measures with etcd's own benchmark tool.
func (b *bench) measureByTool(ctx context.Context, c *cluster, w workload) (sample, error) {
	base := []string{"--endpoints", strings.Join(c.Endpoints(), ","), "--conns", strconv.Itoa(connections(w.clients)), "--clients", strconv.Itoa(w.clients)}
	base = append(base, c.credentials()...)
	total := toolRequests
	if w.clients == 1 {
		total /= 20
	}
	if w.total > 0 {
		total = w.total
	}
	put := func(n int) []string {
		return append(base, "put", "--key-size", "8", "--val-size", strconv.Itoa(w.size), "--key-space-size", strconv.Itoa(w.keys), "--total", strconv.Itoa(n))
	}
	if _, err := b.runTool(ctx, put(total/10)); err != nil { // the warm-up
		return sample{}, err
	}
	args := put(total)
	if w.command == "range" {
		if err := b.putToolKey(ctx, c, w); err != nil {
			return sample{}, err
		}
		args = append(base, "range", toolKey, "--total", strconv.Itoa(total))
	}
	var out []byte
	used, err := c.cpuDuring(func() (err error) {
		out, err = b.runTool(ctx, args)
		return err
	})
	if err != nil {
		return sample{}, err
	}
	s := sample{CPU: used.Seconds() * 1e6 / float64(total)}
	m := ratePattern.FindSubmatch(out)
	if m == nil || !totalPattern.Match(out) {
		return s, fmt.Errorf("benchmark printed no rate:\n%s", out)
	}
	if s.PerSecond, err = strconv.ParseFloat(string(m[1]), 64); err != nil {
		return s, err
	}
	for _, m := range latencyPattern.FindAllSubmatch(out, -1) {
		seconds, err := strconv.ParseFloat(string(m[2]), 64)
		if err != nil {
			return s, err
		}
		switch string(m[1]) {
		case "50":
			s.P50 = seconds * 1e3
		case "99":
			s.P99 = seconds * 1e3
		default:
			s.P999 = seconds * 1e3
		}
	}
	return s, nil
}

func (b *bench) runTool(ctx context.Context, args []string) ([]byte, error) {
	out, err := exec.CommandContext(ctx, b.tool, args...).CombinedOutput()
	if err == nil && bytes.Contains(out, []byte("Error distribution")) {
		err = errors.New("it met errors")
	}
	if err != nil {
		return nil, fmt.Errorf("benchmark %q: %w\n%s", args, err, out)
	}
	return out, nil
}
