package loadgen

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// maxLatency is the largest latency that a histogram can hold. Higher latencies are clamped to this
// value.
const maxLatency = 10 * time.Minute

// latencyResolution is the resolution of a histogram. Larger values have three significant digits.
const latencyResolution = 128 * time.Nanosecond

func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(int64(latencyResolution), int64(maxLatency), 3)
}

// shards is the number of histograms that the clients share for each series. At 200 KiB each, one
// histogram per client would use too much memory.
const shards = 8

// kind describes a series, which is one kind of request or event whose latency is measured.
type kind struct {
	name    string
	request bool // true for a request, false for an observed event
	payload int  // key and value bytes written by each successful request
}

// series holds the measurements for one kind of request or event.
type series struct {
	kind
	shards [shards]shard
}

type shard struct {
	mu       sync.Mutex
	ok       *hdrhistogram.Histogram
	live     *hdrhistogram.Histogram // results since the last progress report; nil if there is no observer
	failed   *hdrhistogram.Histogram // nil until the first failure
	failures map[string]*Failure
	retries  int64
	written  int64 // payload of requests whose size varies
}

// recorder collects the results of one phase.
type recorder struct {
	series []*series
}

func newRecorder(kinds []kind, live bool) *recorder {
	r := &recorder{}
	for _, k := range kinds {
		s := &series{kind: k}
		for i := range s.shards {
			s.shards[i].ok = newHistogram()
			if live {
				s.shards[i].live = newHistogram()
			}
		}
		r.series = append(r.series, s)
	}
	return r
}

// record records one result for a client.
func (r *recorder) record(kind, client int, d time.Duration, err error) {
	v := int64(min(max(d, 0), maxLatency))
	s := &r.series[kind].shards[client%shards]
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.failLocked(v, err)
		return
	}
	_ = s.ok.RecordValue(v) // cannot fail, because v is clamped
	if s.live != nil {
		_ = s.live.RecordValue(v)
	}
}

func (s *shard) failLocked(v int64, err error) {
	if s.failed == nil {
		s.failed, s.failures = newHistogram(), map[string]*Failure{}
	}
	_ = s.failed.RecordValue(v)
	name := failureKind(err)
	f := s.failures[name]
	if f == nil {
		f = &Failure{Kind: name, Example: err.Error()}
		s.failures[name] = f
	}
	f.Count++
}

// retry counts attempts beyond the first.
func (r *recorder) retry(kind, client int, n int64) {
	s := &r.series[kind].shards[client%shards]
	s.mu.Lock()
	s.retries += n
	s.mu.Unlock()
}

// wrote counts the key and value bytes of a successful request, for a series without a fixed
// payload.
func (r *recorder) wrote(kind, client, n int) {
	s := &r.series[kind].shards[client%shards]
	s.mu.Lock()
	s.written += int64(n)
	s.mu.Unlock()
}

// interval returns the results since the previous call. It merges all request series, or all series
// if the workload has no request series.
func (r *recorder) interval() (h *hdrhistogram.Histogram, failed int64) {
	h = newHistogram()
	for _, s := range r.series {
		for i := range s.shards {
			sh := &s.shards[i]
			sh.mu.Lock()
			if s.request {
				h.Merge(sh.live)
			}
			sh.live.Reset()
			for _, f := range sh.failures {
				failed += f.Count
			}
			sh.mu.Unlock()
		}
	}
	return h, failed
}

// summary merges the shards of one series.
func (s *series) summary(elapsed time.Duration) Series {
	ok, failed := newHistogram(), newHistogram()
	kinds := map[string]*Failure{}
	out := Series{Name: s.name, Request: s.request}
	for i := range s.shards {
		sh := &s.shards[i]
		sh.mu.Lock()
		ok.Merge(sh.ok)
		if sh.failed != nil {
			failed.Merge(sh.failed)
		}
		for name, f := range sh.failures {
			if kinds[name] == nil {
				kinds[name] = &Failure{Kind: name, Example: f.Example}
			}
			kinds[name].Count += f.Count
			out.Failed += f.Count
		}
		out.Retries += sh.retries
		out.PayloadBytes += sh.written
		sh.mu.Unlock()
	}
	out.Count = ok.TotalCount()
	out.PayloadBytes += out.Count * int64(s.payload)
	if elapsed > 0 {
		out.PerSecond = float64(out.Count) / elapsed.Seconds()
	}
	out.Latency = latencyOf(ok)
	out.FailedLatency = latencyOf(failed)
	out.Failures = sortedFailures(kinds)
	return out
}

func latencyOf(h *hdrhistogram.Histogram) *Latency {
	if h.TotalCount() == 0 {
		return nil
	}
	ms := func(v int64) float64 { return float64(v) / 1e6 }
	return &Latency{Min: ms(h.Min()), P50: ms(h.ValueAtQuantile(50)), P90: ms(h.ValueAtQuantile(90)), P99: ms(h.ValueAtQuantile(99)),
		P999: ms(h.ValueAtQuantile(99.9)), Max: ms(h.Max()), Mean: h.Mean() / 1e6}
}

// recorderRef points to the recorder of the current phase. Watch streams use the reference because
// they run independently of the clients.
type recorderRef struct{ p atomic.Pointer[recorder] }

func (h *recorderRef) set(r *recorder) { h.p.Store(r) }
func (h *recorderRef) get() *recorder  { return h.p.Load() }
