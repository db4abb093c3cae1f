package telemetry

import (
	"slices"
	"strings"
	"sync"
	"time"

	metrics "github.com/hashicorp/go-metrics"
)

// Limits of the series that are kept. A client chooses the method of a request, which is a label.
const (
	maxSeries     = 1024
	maxLabelBytes = 128
)

// seriesID identifies a counter or timer by the arguments of the call that records it.
type seriesID struct {
	name    string
	labels  [4]string
	counter bool
}

// series is a counter or timer whose name, labels and filter have been resolved. go-metrics
// resolves them for every value, which costs as much as the rest of a KV read's handler.
type series struct {
	metrics.BlackholeSink
	counter bool
	key     []string // nil if the filter blocks the series
	labels  []metrics.Label

	mu     sync.Mutex
	recent [2]aggregate // the last two intervals that have values, newest first
}

type aggregate struct {
	began time.Time
	metrics.AggregateSample
}

// IncrCounterWithLabels implements metrics.MetricSink. It receives the resolved name and labels.
func (s *series) IncrCounterWithLabels(key []string, _ float32, labels []metrics.Label) {
	s.key, s.labels = key, labels
}

// AddSampleWithLabels implements metrics.MetricSink. It receives the resolved name and labels.
func (s *series) AddSampleWithLabels(key []string, _ float32, labels []metrics.Label) {
	s.key, s.labels = key, labels
}

// sampler is the part of a sink that records counters and timers.
type sampler interface {
	IncrCounterWithLabels(key []string, v float32, labels []metrics.Label)
	AddSampleWithLabels(key []string, v float32, labels []metrics.Label)
}

func send(to sampler, counter bool, key []string, v float32, labels []metrics.Label) {
	if counter {
		to.IncrCounterWithLabels(key, v, labels)
	} else {
		to.AddSampleWithLabels(key, v, labels)
	}
}

// record adds v to a series. It calls labels only if the series is not yet known.
func (m *Metrics) record(id seriesID, v float32, labels func() []metrics.Label) {
	m.mu.RLock()
	s := m.series[id]
	m.mu.RUnlock()
	if s == nil {
		if s = m.resolve(id, labels()); s == nil {
			send(m.emit, id.counter, strings.Split(id.name, "."), v, labels())
			return
		}
	}
	if s.key == nil {
		return
	}
	if s.add(float64(v)) {
		m.memory.Data() // starts the interval, which selects the values in Summary
	}
	if m.exported != nil {
		send(m.exported, s.counter, s.key, v, s.labels)
	}
}

// resolve returns the series for id, or nil if it would exceed the limits.
func (m *Metrics) resolve(id seriesID, labels []metrics.Label) *series {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.series[id]; s != nil || len(m.series) >= maxSeries {
		return s
	}
	for i, l := range id.labels {
		if len(l) > maxLabelBytes {
			return nil
		}
		id.labels[i] = strings.Clone(l) // do not retain the request that contains the label
	}
	for i := range labels {
		labels[i].Value = strings.Clone(labels[i].Value)
	}
	s := &series{counter: id.counter}
	resolver, err := metrics.New(m.config, s)
	if err != nil {
		return nil
	}
	send(resolver, id.counter, strings.Split(id.name, "."), 0, labels)
	m.series[id] = s
	return s
}

// add aggregates v, and reports whether v is the first value of its interval.
func (s *series) add(v float64) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	began := time.Now().Truncate(interval)
	if first = !began.Equal(s.recent[0].began); first {
		s.recent = [2]aggregate{{began: began}, s.recent[0]}
	}
	s.recent[0].Ingest(v, interval.Seconds())
	return first
}

// addTo adds the series to a summary, if the series has values in the summary's interval.
func (s *series) addTo(summary *metrics.MetricsSummary) {
	s.mu.Lock()
	recent := s.recent
	s.mu.Unlock()
	i := slices.IndexFunc(recent[:], func(a aggregate) bool { return a.began.UTC().String() == summary.Timestamp })
	if i < 0 {
		return
	}
	a := &recent[i].AggregateSample
	name := strings.ReplaceAll(strings.Join(s.key, "."), " ", "_")
	v := metrics.SampledValue{Name: name, Hash: name, AggregateSample: a, Mean: a.Mean(), Stddev: a.Stddev(), DisplayLabels: map[string]string{}}
	for _, l := range s.labels {
		v.Hash += strings.ReplaceAll(";"+l.Name+"="+l.Value, " ", "_")
		v.DisplayLabels[l.Name] = l.Value
	}
	list := &summary.Samples
	if s.counter {
		list = &summary.Counters
	}
	at, _ := slices.BinarySearchFunc(*list, v.Hash, func(x metrics.SampledValue, hash string) int { return strings.Compare(x.Hash, hash) })
	*list = slices.Insert(*list, at, v)
}
