package loadgen

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
)

// Report is the result of a run. Its JSON field names are stable.
type Report struct {
	Load        string    `json:"load"`
	Description string    `json:"description"` // description of the workload
	Started     time.Time `json:"started"`
	Endpoints   []string  `json:"endpoints"`
	Clients     int       `json:"clients"`
	Conns       int       `json:"conns"`
	WarmUp      float64   `json:"warmUpSeconds"`
	Seconds     float64   `json:"seconds"` // duration of the measurement, including the wait for pending events
	Interrupted bool      `json:"interrupted,omitempty"`
	// StoppedEarly says which quota ended the measurement before its duration or its total.
	StoppedEarly string `json:"stoppedEarly,omitempty"`
	// Prepared describes the data that was written before the warm-up.
	Prepared string   `json:"prepared,omitempty"`
	Series   []Series `json:"series"`
	Open     *Open    `json:"openLoop,omitempty"` // nil for a closed loop
	Servers  []Usage  `json:"servers,omitempty"`
	// Cost is the total for Servers. It is nil if no process was measured.
	Cost      *Cost    `json:"cost,omitempty"`
	Generator *Usage   `json:"generator,omitempty"` // resource usage of this process
	Notes     []string `json:"notes,omitempty"`
}

// Series summarizes one kind of request or observed event.
type Series struct {
	Name    string `json:"name"`
	Request bool   `json:"request"` // false for an observed event, such as a watch delivery or lease expiration
	Count   int64  `json:"count"`   // number of successes
	// PerSecond is Count divided by the time until the last response or observed event.
	PerSecond     float64   `json:"perSecond"`
	Latency       *Latency  `json:"latencyMs,omitempty"` // latency of the successes
	Failed        int64     `json:"failed"`
	FailedLatency *Latency  `json:"failedLatencyMs,omitempty"`
	Failures      []Failure `json:"failures,omitempty"`
	Retries       int64     `json:"retries,omitempty"` // retries that are part of the workload (cas, kubernetes)
	PayloadBytes  int64     `json:"payloadBytes"`      // key and value bytes written by successful requests
}

// Latency summarizes a latency distribution in milliseconds.
type Latency struct {
	Min  float64 `json:"min"`
	Mean float64 `json:"mean"`
	P50  float64 `json:"p50"`
	P90  float64 `json:"p90"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p999"`
	Max  float64 `json:"max"`
}

// Failure summarizes the failures of one kind.
type Failure struct {
	Kind    string `json:"kind"`
	Count   int64  `json:"count"`
	Example string `json:"example"` // full message of the first failure
}

// Open holds the scheduling statistics of an open loop.
type Open struct {
	Rate       float64 `json:"rate"`       // the configured rate per second
	Due        int64   `json:"due"`        // requests that became due
	Late       int64   `json:"late"`       // requests that started more than 1 ms late
	LatestMs   float64 `json:"latestMs"`   // longest start delay in milliseconds
	NotStarted int64   `json:"notStarted"` // requests that never started; also counted as failed
}

// Cost is the combined resource usage of all servers.
type Cost struct {
	CPUPerRequest  float64 `json:"cpuPerRequestUs"`            // user and system microseconds per successful or failed request
	CPUPerObserved float64 `json:"cpuPerObservedUs,omitempty"` // user and system microseconds per observed event
	Cores          float64 `json:"cores"`                      // average number of busy cores
	// WrittenPerPayload is the number of bytes written to storage per payload byte. It is nil if
	// nothing was written or the value is unknown.
	WrittenPerPayload *float64 `json:"writtenPerPayloadByte,omitempty"`
}

// requests returns the number of successful requests, failed or unstarted requests, and observed
// events.
func (r *Report) requests() (answered, failed, observed int64) {
	for _, s := range r.Series {
		if s.Request {
			answered, failed = answered+s.Count, failed+s.Failed
		} else {
			observed += s.Count
		}
	}
	return answered, failed, observed
}

// Failed reports whether no request succeeded or any response was incorrect.
func (r *Report) Failed() bool {
	answered, _, _ := r.requests()
	for _, s := range r.Series {
		for _, f := range s.Failures {
			if strings.HasPrefix(f.Kind, incorrectResponse("").Error()) {
				return true
			}
		}
	}
	return answered == 0
}

// sum fills in Cost.
func (r *Report) sum() {
	if len(r.Servers) == 0 || r.Seconds == 0 {
		return
	}
	var cpu float64
	var written, payload int64
	known := true
	for _, s := range r.Servers {
		cpu += s.UserSeconds + s.SystemSeconds
		if s.WrittenBytes == nil {
			known = false
			continue
		}
		written += *s.WrittenBytes
	}
	answered, failed, observed := r.requests()
	failed -= r.notStarted()
	for _, s := range r.Series {
		payload += s.PayloadBytes
	}
	c := &Cost{Cores: cpu / r.Seconds}
	if n := answered + failed; n > 0 {
		c.CPUPerRequest = cpu * 1e6 / float64(n)
	}
	if observed > 0 {
		c.CPUPerObserved = cpu * 1e6 / float64(observed)
	}
	if known && payload > 0 {
		v := float64(written) / float64(payload)
		c.WrittenPerPayload = &v
	}
	r.Cost = c
}

func (r *Report) notStarted() int64 {
	if r.Open == nil {
		return 0
	}
	return r.Open.NotStarted
}

// Table writes the report in human-readable form.
func (r *Report) Table(w io.Writer) error {
	loop := fmt.Sprintf("closed loop, %d clients on %d connections", r.Clients, r.Conns)
	if r.Open != nil {
		loop = fmt.Sprintf("open loop, %g requests per second, at most %d in flight on %d connections", r.Open.Rate, r.Clients, r.Conns)
	}
	fmt.Fprintf(w, "%s: %s\n%s; %.1f s after %.1f s of warm-up\n%s\n\n", r.Load, r.Description, loop, r.Seconds, r.WarmUp, strings.Join(r.Endpoints, " "))
	if r.Interrupted {
		fmt.Fprintf(w, "INTERRUPTED: the results cover only part of the run\n\n")
	}
	if r.StoppedEarly != "" {
		fmt.Fprintf(w, "STOPPED EARLY: %s\n  for a longer run, %s\n\n", r.StoppedEarly, RoomHint)
	}
	tw := tabwriter.NewWriter(w, 0, 4, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(tw, "latency in ms\tcount\tper second\tmin\tp50\tp90\tp99\tp99.9\tmax\tfailed\t")
	for _, s := range r.Series {
		l := s.Latency
		if l == nil && !s.Request && s.Failed == 0 {
			continue // no such events occurred, as with handshakes on plaintext connections
		}
		if l == nil {
			fmt.Fprintf(tw, "%s\t0\t-\t-\t-\t-\t-\t-\t-\t%d\t\n", s.Name, s.Failed)
			continue
		}
		fmt.Fprintf(tw, "%s\t%d\t%.1f\t%s\t%s\t%s\t%s\t%s\t%s\t%d\t\n", s.Name, s.Count, s.PerSecond, millis(l.Min), millis(l.P50), millis(l.P90), millis(l.P99), millis(l.P999), millis(l.Max), s.Failed)
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	for _, s := range r.Series {
		if s.Retries > 0 {
			fmt.Fprintf(w, "%s: %d retries, %.2f per success\n", s.Name, s.Retries, float64(s.Retries)/float64(max(s.Count, 1)))
		}
	}
	if o := r.Open; o != nil {
		fmt.Fprintf(w, "\nopen loop: %d requests were due, %d started more than 1 ms late (longest delay %s ms), %d not started\n", o.Due, o.Late, millis(o.LatestMs), o.NotStarted)
	}
	r.failures(w)
	r.usage(w)
	for _, n := range r.Notes {
		fmt.Fprintf(w, "note: %s\n", n)
	}
	return nil
}

// quotaExceeded is a substring of the error that etcd returns for writes during a NOSPACE alarm.
const quotaExceeded = "database space exceeded"

// QuotaHint explains how to recover after a benchmark has exhausted the storage quota.
const QuotaHint = "the store is full and now rejects writes from all clients. Deleted keys use space until they are compacted. Run `holdfast ctl endpoint status -w fields` " +
	"to get the revision, then run `holdfast ctl compaction REVISION` (on etcd, also `defrag`) and, if the alarm remains, `holdfast ctl alarm disarm`"

func (r *Report) failures(w io.Writer) {
	for _, s := range r.Series {
		for _, f := range s.Failures {
			fmt.Fprintf(w, "\nFAILED %s: %d times %s\n", s.Name, f.Count, f.Kind)
			if f.Example != f.Kind {
				fmt.Fprintf(w, "  for example: %s\n", f.Example)
			}
			if strings.Contains(f.Example, quotaExceeded) {
				fmt.Fprintf(w, "  %s\n", QuotaHint)
			}
		}
		if l := s.FailedLatency; l != nil {
			fmt.Fprintf(w, "  time to failure: median %s ms, maximum %s ms\n", millis(l.P50), millis(l.Max))
		}
	}
}

func (r *Report) usage(w io.Writer) {
	fmt.Fprintln(w)
	for _, s := range r.Servers {
		fmt.Fprintf(w, "server %s\n", s.format(r.Seconds))
	}
	if c := r.Cost; c != nil {
		fmt.Fprintf(w, "cost: %.1f us of server CPU per request", c.CPUPerRequest)
		if c.CPUPerObserved > 0 {
			fmt.Fprintf(w, ", %.1f us per event or handshake", c.CPUPerObserved)
		}
		fmt.Fprintf(w, "; %.2f cores busy", c.Cores)
		if c.WrittenPerPayload != nil {
			fmt.Fprintf(w, "; %.2f bytes written to storage per payload byte", *c.WrittenPerPayload)
		}
		fmt.Fprintln(w)
	}
	if r.Generator != nil {
		answered, failed, _ := r.requests()
		cpu := r.Generator.UserSeconds + r.Generator.SystemSeconds
		fmt.Fprintf(w, "generator: %.1f us of CPU per request, %.2f cores\n", cpu*1e6/float64(max(answered+failed, 1)), cpu/max(r.Seconds, 1e-9))
	}
}

// millis formats milliseconds with three significant digits.
func millis(v float64) string {
	switch {
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	case v >= 1:
		return fmt.Sprintf("%.2f", v)
	}
	return fmt.Sprintf("%.3f", v)
}
