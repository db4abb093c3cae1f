package overview

import (
	"math"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

const metricsText = `# TYPE etcd_server_id gauge
etcd_server_id{server_id="ab"} 1
# TYPE grpc_server_started_total counter
grpc_server_started_total{grpc_method="Put"} 3
grpc_server_started_total{grpc_method="Range"} 4
# TYPE grpc_server_handling_seconds histogram
grpc_server_handling_seconds_sum{grpc_type="unary"} 0.5
grpc_server_handling_seconds_count{grpc_type="unary"} 7
grpc_server_handling_seconds_sum{grpc_type="bidi_stream"} 3600
grpc_server_handling_seconds_count{grpc_type="bidi_stream"} 1
`

func TestParseSample(t *testing.T) {
	t.Parallel()
	got, err := parseSample([]byte(metricsText))
	if want := (sample{member: "00000000000000ab", requests: 7, handling: timing{0.5, 7}, detailed: true}); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

// FuzzSample checks that any metrics can be drawn.
func FuzzSample(f *testing.F) {
	f.Add([]byte(metricsText))
	f.Add([]byte("# TYPE grpc_server_started_total counter\ngrpc_server_started_total +Inf\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		fuzztest.Limit(t, len(text))
		s, err := parseSample(text)
		if err != nil {
			return
		}
		s.at = time.Unix(2, 0)
		for _, c := range chartsOf([]sample{{at: time.Unix(0, 0)}, {at: time.Unix(1, 0)}, s}).Charts {
			if line := c.Series[0].Line + c.Series[1].Line; strings.ContainsAny(line, "NI-") {
				t.Errorf("%s has the path %q", c.Title, line)
			}
		}
	})
}

func TestRestartBreaksTheLine(t *testing.T) {
	t.Parallel()
	var samples []sample
	for i, requests := range []float64{100, 110, 130, 5, 10} {
		samples = append(samples, sample{at: time.Unix(int64(i), 0), requests: requests})
	}
	charts := chartsOf(samples).Charts
	if got, want := charts[0].Series[0], "M0.0,66.7 100.0,33.3 h0M300.0,83.3 h0"; got.Line != want || got.Value != "5" || charts[0].Top != "30" {
		t.Errorf("got %+v below %s, want the line %s", got, charts[0].Top, want)
	}
	if charts[1].Note == "" {
		t.Error("the latency chart does not say that there were no writes")
	}
	if (sample{started: 2, requests: math.MaxInt32}).continues(sample{started: 1}) {
		t.Error("a restart goes unnoticed if the counters have already passed their previous values")
	}
}

func TestHistory(t *testing.T) {
	t.Parallel()
	var h history
	add := func(member string, at time.Duration) int {
		return len(h.add(sample{member: member, at: time.Unix(0, 0).Add(at)}))
	}
	for i := range 1000 {
		if n := add("a", time.Duration(i)*time.Millisecond); n > maxSamples {
			t.Fatalf("the history has %d samples", n)
		}
	}
	for _, step := range []struct {
		what, member string
		at           time.Duration
		want         int
	}{
		{"another member", "b", time.Second, 1},
		{"the next sample", "b", 2 * time.Second, 2},
		{"the same sample in another tab", "b", 2 * time.Second, 2},
		{"a long pause", "b", time.Hour, 1},
	} {
		if got := add(step.member, step.at); got != step.want {
			t.Errorf("after %s: %d samples, want %d", step.what, got, step.want)
		}
	}
}
