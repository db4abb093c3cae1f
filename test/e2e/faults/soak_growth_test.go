package faults

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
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
	member  int
	written int64 // bytes, by all clients so far
	values  [gaugeCount]float64
}

// sampleUntil samples every member that answers until ctx ends, and writes samples.csv as it goes.
func (s *soak) sampleUntil(ctx context.Context, began time.Time) (samples []soakSample) {
	f, err := os.Create(filepath.Join(s.out, "samples.csv"))
	if err != nil {
		s.T.Error(err)
		return nil
	}
	defer f.Close()
	line := "seconds,member,leader,written_mib"
	for _, g := range soakGauges {
		line += "," + g.name
	}
	line += ",audit_mib,cpu_seconds,machine_load\n"
	for ticker := time.Tick(sampleEvery); ; line = "" {
		for member := range soakSize {
			m, err := s.metrics(ctx, member)
			if err != nil {
				continue // it is down or paused
			}
			disk, audit := s.diskOf(member)
			sample := soakSample{time.Since(began), member, s.written.Load(), [gaugeCount]float64{
				gaugeResident: m["process_resident_memory_bytes"] / (1 << 20),
				// The collector's goal is what it found alive and GOGC percent more. Unlike what is allocated, that holds no garbage.
				gaugeHeap:        m["go_memstats_next_gc_bytes"] / (1 + m["go_gc_gogc_percent"]/100) / (1 << 20),
				gaugeDescriptors: m["process_open_fds"],
				gaugeGoroutines:  m["go_goroutines"],
				gaugeDisk:        disk / (1 << 20),
			}}
			samples = append(samples, sample)
			line += fmt.Sprintf("%.0f,%d,%.0f,%d", sample.at.Seconds(), member, m["etcd_server_is_leader"], sample.written>>20)
			for _, v := range sample.values {
				line += fmt.Sprintf(",%.1f", v)
			}
			line += fmt.Sprintf(",%.1f,%.2f,%s\n", audit/(1<<20), m["process_cpu_seconds_total"], fixture.MachineLoad())
		}
		if _, err := f.WriteString(line); err != nil {
			s.T.Error(err)
		}
		select {
		case <-ticker:
		case <-ctx.Done():
			return samples
		}
	}
}

func (s *soak) fetch(ctx context.Context, member int, path string) (body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, sampleEvery)
	defer cancel()
	_, err = ask(ctx, s.web[member], http.MethodGet, s.Members[member].URL(clustertest.Client)+path, nil, &body)
	return body, err
}

func (s *soak) metrics(ctx context.Context, member int) (map[string]float64, error) {
	body, err := s.fetch(ctx, member, "/metrics")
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
			s.T.Errorf("member %d has no metric %s", member, name)
		}
	}
	return all, nil
}

// diskOf returns the bytes of a member's audit record and of its other files. Files come and go meanwhile.
func (s *soak) diskOf(member int) (other, audit float64) {
	dir := s.Members[member].DataDir
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil
		}
		switch info, err := d.Info(); {
		case err != nil:
		case strings.HasPrefix(path, filepath.Join(dir, "audit")):
			audit += float64(info.Size())
		default:
			other += float64(info.Size())
		}
		return nil
	})
	return other, audit
}

// profileUntil keeps profiles of the survivor, for `go tool pprof -diff_base`.
func (s *soak) profileUntil(ctx context.Context, began time.Time) {
	for ok := fixture.Wait(ctx, time.Minute); ok; ok = fixture.Wait(ctx, 10*time.Minute) {
		for _, kind := range []string{"heap", "goroutine"} {
			body, err := s.fetch(ctx, survivor, "/debug/pprof/"+kind)
			if err == nil {
				err = os.WriteFile(filepath.Join(s.out, fmt.Sprintf("%s-%04dm.pprof", kind, time.Since(began)/time.Minute)), body, 0o644)
			}
			if err != nil {
				s.T.Logf("no %s profile: %v", kind, err)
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
	return fmt.Sprintf("m%d %s %.1f (may rise by %v)", r.member, g.name, r.floors, g.allowance)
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
					return nil, fmt.Errorf("growth is not judged: part %d after the warm-up has only %d samples of member %d", i+1, len(part), member)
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

// madeUpSamples are of members whose caches fill during the warm-up, with noise, and with a last ten minutes in which everything piles up.
func madeUpSamples(length, warmUp time.Duration, change func(*soakSample)) (samples []soakSample) {
	rng := rand.New(rand.NewPCG(1, 30))
	for at := time.Duration(0); at <= length; at += sampleEvery {
		for member := range soakSize {
			filled := at.Seconds() / warmUp.Seconds()
			s := soakSample{at: at, member: member, written: int64(filled * warmBytes)}
			for i, g := range soakGauges {
				s.values[i] = 130*min(filled, 1) + 2*g.allowance*rng.Float64()
				if at > length-10*time.Minute {
					s.values[i] += 100
				}
			}
			change(&s)
			samples = append(samples, s)
		}
	}
	return samples
}

func TestTrendsDistinguishLeaksFromNoise(t *testing.T) {
	grown := func(t *testing.T, samples []soakSample) []trend {
		t.Helper()
		trends, err := soakTrends(samples)
		testkit.Check(t, err)
		return slices.DeleteFunc(trends, func(r trend) bool { return !r.grew() })
	}
	for _, warmUp := range []time.Duration{15 * time.Minute, 50 * time.Minute} {
		if got := grown(t, madeUpSamples(2*time.Hour, warmUp, func(*soakSample) {})); len(got) > 0 {
			t.Errorf("no leak, a warm-up of %v: %v", warmUp, got)
		}
	}
	// In an hour: a descriptor or a goroutine for every tenth fault, or some dozen bytes for each request.
	for gauge, hourly := range [gaugeCount]float64{gaugeResident: 30, gaugeHeap: 12, gaugeDescriptors: 18, gaugeGoroutines: 18, gaugeDisk: 60} {
		got := grown(t, madeUpSamples(2*time.Hour, 15*time.Minute, func(s *soakSample) {
			if s.member == survivor {
				s.values[gauge] += hourly * s.at.Hours()
			}
		}))
		if len(got) != 1 || got[0].member != survivor || got[0].gauge != gauge {
			t.Errorf("a leak of %v %s an hour: found %v", hourly, soakGauges[gauge].name, got)
		}
	}
	for name, samples := range map[string][]soakSample{
		"no samples":        nil,
		"never warm":        madeUpSamples(2*time.Hour, 3*time.Hour, func(*soakSample) {}),
		"warm near the end": madeUpSamples(2*time.Hour, 115*time.Minute, func(*soakSample) {}),
		"the survivor falls silent": slices.DeleteFunc(madeUpSamples(2*time.Hour, 15*time.Minute, func(*soakSample) {}),
			func(s soakSample) bool { return s.member == survivor && s.at > time.Hour }),
	} {
		if trends, err := soakTrends(samples); err == nil {
			t.Errorf("%s: judged as %v", name, trends)
		}
	}
}
