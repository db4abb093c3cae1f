package main

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestVerdicts(t *testing.T) {
	r := results{Rounds: 3, Samples: []sample{
		{Workload: "put-16k", Server: etcdPlain, CPU: 90},
		{Workload: "put-16k", Server: etcdPlain, CPU: 110},
		{Workload: "put-16k", Server: floor, CPU: 30},
		{Round: 1, Workload: "put-16k", Server: holdfast, CPU: 55},
		{Round: 2, Workload: "put-16k", Server: holdfast, Problem: "did not complete"},
		{Workload: "snapshot", Server: etcdPlain, Seconds: 1000},
		{Workload: "snapshot", Server: holdfast, Seconds: 1001},
		{Workload: kvGet, Server: consul, CPU: 100},
		{Workload: kvGet, Server: holdfast, CPU: 1, Failures: map[string]int64{"put: timeout": 1}},
		{Workload: "dns-a", Server: holdfast, CPU: 10},
		{Workload: "churn", Server: holdfast, DiskMiB: 201, LogicalMiB: 100},
		{Workload: "leader-killed", Server: etcdMTLS, FailedElsewhere: 100},
		{Workload: "leader-killed", Server: holdfast},
		{Workload: "leader-killed", Server: holdfast},
		{Workload: "leader-killed", Server: holdfast, FailedElsewhere: 1},
		{Workload: "leader-frozen", Server: etcdMTLS, Slowest: 7000},
		{Workload: "leader-frozen", Server: holdfast, Pause: 1300, Slowest: 1400},
	}}
	section := r.section() + r.targets()
	for _, want := range []string{
		"| 100 (90 to 110) | 55 | 0.55 | 0.30 |", "16 KiB, 64 clients: CPU µs | 0.80 | met by the median; **missed in 1 of 2 rounds** |",
		"| 1,000 | 1,001 | 1.01 |  |", "| 1.00 | **missed** |",
		"| 0.50 | **requests failed** |",
		"| 10 |  |  |", "| 0.60 | not measured |",
		"| 2.01 |  |  |", "| 2 in every round | **missed** |",
		"| 100 | 0 (0 to 1) |  |", "| 0 in every round | **missed** |",
		"| pause + 100 ms | met |",
		"`put-16k` did not complete.", "`churn` has only 1 of the 3 rounds.", "1 times put: timeout",
	} {
		if !strings.Contains(section, want) {
			t.Errorf("missing: %s", want)
		}
	}
	if t.Failed() {
		t.Log(section)
	}
}

func TestFaultSample(t *testing.T) {
	const ms = time.Millisecond
	requests := []*request{
		{0, 400 * ms, "a", 1}, // a pause before the fault does not count
		{410 * ms, 8000 * ms, "leader", 0},
		{420 * ms, 450 * ms, "a", 0},  // a failure does not end the pause
		{430 * ms, 5430 * ms, "b", 3}, // nor does the time after the end count
		{440 * ms, 600 * ms, "a", 2},
	}
	if s := faultSample(requests, "leader", 405*ms, 700*ms); s.Pause != 200 || s.Slowest != 5000 || s.FailedAtLeader != 1 || s.FailedElsewhere != 1 {
		t.Errorf("got %+v, want a pause of 200 ms, a slowest request of 5 s, and one failure of each kind", s)
	}
	if s := faultSample(requests[:3], "leader", 405*ms, 700*ms); s.Pause != 300 {
		t.Errorf("without a recovery, the pause is %g ms, want 300", s.Pause)
	}
}

func TestSelectGroups(t *testing.T) {
	for alone, want := range map[bool][]string{false: {"put-256", "put-4k", "put-16k", "get"}, true: {"get"}} {
		groups, err := selectGroups(standardWorkloads(), "get", alone)
		if err != nil || !slices.EqualFunc(slices.Concat(groups...), want, func(w workload, name string) bool { return w.name == name }) {
			t.Errorf("got %v, %v, want %v", groups, err, want)
		}
	}
	if _, err := selectGroups(standardWorkloads(), "put-4k,put", false); err == nil || !strings.Contains(err.Error(), `"put"`) {
		t.Errorf("an unknown row: %v", err)
	}
}
