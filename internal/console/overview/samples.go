package overview

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// sample contains the metrics of one member at one time.
type sample struct {
	at      time.Time
	member  string  // ID
	started float64 // start time of the process; 0 if the platform does not report it

	requests, entries     float64 // counters
	handling, sync, apply timing
	detailed              bool // the member times its requests
	inUse, onDisk, quota  float64
}

// timing is the sum and the count of a histogram.
type timing struct{ seconds, count float64 }

// parseSample extracts a sample from the Prometheus text format.
func parseSample(text []byte) (sample, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	if err != nil {
		return sample{}, fmt.Errorf("the member's metrics are invalid: %w", err)
	}
	value := func(name string) (sum float64) {
		for _, m := range families[name].GetMetric() {
			sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
		return sum
	}
	timingOf := func(name string) (t timing) {
		for _, m := range families[name].GetMetric() {
			if kind := label(m, "grpc_type"); kind == "" || kind == "unary" { // a stream lasts for hours
				t.seconds += m.GetHistogram().GetSampleSum()
				t.count += float64(m.GetHistogram().GetSampleCount())
			}
		}
		return t
	}
	s := sample{
		started: value("process_start_time_seconds"), requests: value("grpc_server_started_total"), entries: value("etcd_server_proposals_committed_total"),
		handling: timingOf("grpc_server_handling_seconds"), detailed: families["grpc_server_handling_seconds"] != nil,
		sync: timingOf("etcd_disk_wal_fsync_duration_seconds"), apply: timingOf("etcd_disk_backend_commit_duration_seconds"),
		inUse: value("etcd_mvcc_db_total_size_in_use_in_bytes"), onDisk: value("etcd_mvcc_db_total_size_in_bytes"), quota: value("etcd_server_quota_backend_bytes"),
	}
	for _, m := range families["etcd_server_id"].GetMetric() {
		s.member = fmt.Sprintf("%016s", label(m, "server_id"))
	}
	return s, nil
}

func label(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

// continues reports whether the counters of s continue those of the previous sample of the member.
func (s sample) continues(previous sample) bool {
	return s.started == previous.started && s.requests >= previous.requests && s.entries >= previous.entries &&
		s.handling.count >= previous.handling.count && s.sync.count >= previous.sync.count && s.apply.count >= previous.apply.count
}

// Limits of a history.
const (
	window     = 5 * time.Minute
	maxSamples = 300
	maxPause   = time.Minute // after a longer pause, the charts begin again
)

// history contains the recent samples of one member, oldest first.
type history struct {
	mu      sync.Mutex
	samples []sample
}

// add adds a sample, unless it is not new, and returns all samples.
func (h *history) add(s sample) []sample {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n := len(h.samples); n > 0 {
		switch last := h.samples[n-1]; {
		case !s.at.After(last.at):
			return slices.Clone(h.samples)
		case s.member != last.member || s.at.Sub(last.at) > maxPause:
			h.samples = nil
		}
	}
	h.samples = append(h.samples, s)
	for len(h.samples) > maxSamples || s.at.Sub(h.samples[0].at) > window {
		h.samples = h.samples[1:]
	}
	return slices.Clone(h.samples)
}

// pace returns the time until the next sample. The first samples follow each other quickly, so that
// a new page has a chart at once.
func (h *history) pace() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch n := len(h.samples); {
	case n < 6:
		return 400 * time.Millisecond
	case n < 30:
		return time.Second
	}
	return 2 * time.Second
}
