package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	sampleEvery = 10 * time.Second
	// warmBytes have to be written before anything is judged. The Raft log is the largest of the things that grow up to a bound: 128 MiB
	// and a segment. The entries in memory and the unflushed tables have 16 MiB each, and the block cache holds no more than the state has.
	warmBytes = 160 << 20
	// leastSamples in a part span several faults, flushes and compactions.
	leastSamples = 30
)

// What is sampled; indexes of soakGauges and of a sample's values.
const (
	gaugeResident = iota
	gaugeHeap
	gaugeDescriptors
	gaugeGoroutines
	gaugeDisk
	gaugeCount
)

// soakGauges says how much each gauge may rise. The allowances are for noise, and do not depend on the length of the run: a longer one finds
// slower leaks.
var soakGauges = [gaugeCount]struct {
	name      string
	allowance float64
	// A restarted member's memory tells how long ago it started, and nothing else.
	survivorOnly bool
}{
	gaugeResident:    {"resident_mib", 16, true},
	gaugeHeap:        {"live_heap_mib", 6, true},
	gaugeDescriptors: {"descriptors", 6, false},
	gaugeGoroutines:  {"goroutines", 10, false},
	gaugeDisk:        {"disk_mib", 32, false}, // without the audit record, which takes days to reach its bound at this load
}

// soakSample is one member at one moment.
type soakSample struct {
	at      time.Duration
	member  int   // its slot
	written int64 // bytes, by all clients so far
	values  [gaugeCount]float64
}

// sample samples every member that answers until ctx ends, and writes samples.csv as it goes.
func (s *soak) sample(ctx context.Context) error {
	f, err := os.Create(filepath.Join(s.o.out, "samples.csv"))
	if err != nil {
		return err
	}
	defer f.Close()
	lines := "seconds,member,leader,written_mib"
	for _, g := range soakGauges {
		lines += "," + g.name
	}
	lines += ",audit_mib,cpu_seconds,machine_load\n"

	for ; ctx.Err() == nil; wait(ctx, sampleEvery) {
		for _, m := range s.c.all() {
			metrics, err := s.metrics(ctx, m)
			if err != nil {
				continue // it is down or paused
			}
			audit := auditBytes(m)
			sample := soakSample{time.Since(s.began), m.slot, s.values.written.Load(), [gaugeCount]float64{
				gaugeResident: metrics["process_resident_memory_bytes"] / (1 << 20),
				// The collector's goal is what it found alive and GOGC percent more. Unlike what is allocated, that holds no garbage.
				gaugeHeap:        metrics["go_memstats_next_gc_bytes"] / (1 + metrics["go_gc_gogc_percent"]/100) / (1 << 20),
				gaugeDescriptors: metrics["process_open_fds"],
				gaugeGoroutines:  metrics["go_goroutines"],
				gaugeDisk:        (float64(m.disk.Used()) - audit) / (1 << 20),
			}}
			s.samples = append(s.samples, sample)

			lines += fmt.Sprintf("%.0f,%s,%.0f,%d", sample.at.Seconds(), m.Name, metrics["etcd_server_is_leader"], sample.written>>20)
			for _, v := range sample.values {
				lines += fmt.Sprintf(",%.1f", v)
			}
			lines += fmt.Sprintf(",%.1f,%.2f,%s\n", audit/(1<<20), metrics["process_cpu_seconds_total"], machineLoad())
		}
		if _, err := f.WriteString(lines); err != nil {
			return err
		}
		lines = ""
	}
	return nil
}

// machineLoad returns the load average of the last minute, or "" if the system does not tell.
func machineLoad() string {
	data, _ := os.ReadFile("/proc/loadavg")
	load, _, _ := strings.Cut(string(data), " ")
	return load
}

func (s *soak) metrics(ctx context.Context, m *member) (map[string]float64, error) {
	body, err := s.c.fetch(ctx, m, "/metrics")
	if err != nil {
		return nil, err
	}
	all := map[string]float64{}
	for line := range strings.Lines(string(body)) {
		name, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		if v, err := strconv.ParseFloat(text, 64); err == nil {
			all[name] = v
		}
	}

	// A metric that was renamed would read as zero, which never grows.
	for _, name := range []string{"process_resident_memory_bytes", "go_memstats_next_gc_bytes", "go_gc_gogc_percent", "process_open_fds", "go_goroutines"} {
		if all[name] == 0 {
			s.wrong("growth", fmt.Sprintf("%s has no metric %s", m.Name, name))
		}
	}
	return all, nil
}

// auditBytes returns the size of a member's audit record. It runs du, because the process that serves
// a disk must not open its files.
func auditBytes(m *member) float64 {
	out, _ := testkit.Output(exec.Command("du", "-sb", filepath.Join(m.DataDir, "audit"))) // files come and go meanwhile
	size, _, _ := strings.Cut(out, "\t")
	n, _ := strconv.ParseFloat(size, 64) // without a size, the record counts as growth
	return n
}

// profile keeps profiles of the survivor until ctx ends, for `go tool pprof -diff_base`.
func (s *soak) profile(ctx context.Context) {
	for wait(ctx, time.Minute); ctx.Err() == nil; wait(ctx, 10*time.Minute) {
		for _, kind := range []string{"heap", "goroutine"} {
			body, err := s.c.fetch(ctx, s.c.inSlot(survivor), "/debug/pprof/"+kind)
			if err == nil {
				name := fmt.Sprintf("%s-%04dm.pprof", kind, time.Since(s.began)/time.Minute)
				err = os.WriteFile(filepath.Join(s.o.out, name), body, 0o644)
			}
			if err != nil {
				s.say("no %s profile: %v", kind, err)
			}
		}
	}
}

// trend is the floor of one gauge of one member in three parts of a run that follow each other.
type trend struct {
	member, gauge int
	floors        [3]float64
}

func (r trend) grew() bool { return r.floors[2]-r.floors[0] > soakGauges[r.gauge].allowance }

func (r trend) String() string {
	g := soakGauges[r.gauge]
	return fmt.Sprintf("m%d %s %.1f (may rise by %v)", r.member+1, g.name, r.floors, g.allowance)
}

// soakTrends leaves out the warm-up, which is a quarter of the run at least, and divides the rest into three parts. The floor of a part is its lower
// quartile: a leak raises it, while requests that pile up during a fault, a flush or a term as the leader do not.
func soakTrends(samples []soakSample) ([]trend, error) {
	warm := slices.IndexFunc(samples, func(s soakSample) bool { return s.written >= warmBytes })
	if warm < 0 {
		return nil, fmt.Errorf("growth is not judged: less than the %d MiB of the warm-up were written", warmBytes>>20)
	}
	end := samples[len(samples)-1].at
	from := max(samples[warm].at, end/4)
	var parts [soakSize][3][]soakSample
	for _, s := range samples {
		if s.at > from {
			part := min(2, 3*(s.at-from)/(end-from))
			parts[s.member][part] = append(parts[s.member][part], s)
		}
	}
	var trends []trend
	for member := range soakSize {
		for gauge, g := range soakGauges {
			if g.survivorOnly && member != survivor {
				continue
			}
			r := trend{member: member, gauge: gauge}
			for i, part := range parts[member] {
				if len(part) < leastSamples {
					return nil, fmt.Errorf("growth is not judged: part %d after the warm-up has only %d samples of m%d", i+1, len(part), member+1)
				}
				var values []float64
				for _, s := range part {
					values = append(values, s.values[gauge])
				}
				slices.Sort(values)
				r.floors[i] = values[len(values)/4]
			}
			trends = append(trends, r)
		}
	}
	return trends, nil
}
