package loadgen

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/base/wait"
)

// worker sends one request for a client and returns the index of the request's series. It is never
// called concurrently.
type worker func(ctx context.Context) (kind int, err error)

// load is a workload. A run calls prepare once, worker once per client, settle after both the
// warm-up and the measurement, and finish once at the end.
type load interface {
	// kinds returns the series of the workload. Workers return indexes into this slice.
	kinds() []kind
	// prepare writes the data that the workload needs and returns a description of it.
	prepare(ctx context.Context) (done string, err error)
	worker(client int) (worker, error)
	// settle waits for the asynchronous effects of requests, such as watch events and lease
	// expirations.
	settle(ctx context.Context) error
	// finish closes streams and removes the written data, unless Options.Keep is set.
	finish(ctx context.Context) error
}

// session holds the state of one benchmark run.
type session struct {
	Options
	dial  dialer
	conns []*grpc.ClientConn
	// call holds the options for every request.
	call []grpc.CallOption
	rec  recorderRef
	// origin is the reference point for the timestamps embedded in values.
	origin  time.Time
	observe func(Progress)

	room        *room
	roomAtStart int64
}

// Progress is a snapshot of a run, reported once per second.
type Progress struct {
	// Phase is "connecting", "preparing", "warming up", "measuring" or "finishing".
	Phase string
	// Elapsed is the time spent in this phase. The fields below cover the last second, and are
	// meaningful only during the warm-up and the measurement.
	Elapsed   time.Duration
	PerSecond float64
	P50, P99  time.Duration
	Failed    int64 // total for this phase
}

// Run runs a workload. If observe is not nil, Run calls it at the start of each phase, and once per
// second during the warm-up and the measurement. Calls to observe are never concurrent. If ctx is
// canceled, the current phase stops and the report covers the results so far.
func Run(ctx context.Context, o Options, observe func(Progress)) (*Report, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	s := &session{Options: o, dial: dialer{endpoints: o.Endpoints, tls: o.TLS}, call: []grpc.CallOption{grpc.StaticMethod()}, origin: time.Now(), observe: observe}
	s.room = new(room)
	s.dial.room = s.room
	l := s.load()
	s.notify("connecting")
	conns, err := s.dial.connectAll(ctx, &s.Options)
	if err != nil {
		return nil, err
	}
	s.conns = conns
	defer closeAll(conns)
	if _, err := s.refuseForeignKeys(ctx); err != nil {
		return nil, err
	}
	report := &Report{Load: o.Load, Description: s.describe(), Started: time.Now().UTC(), Endpoints: o.Endpoints, Clients: o.Clients, Conns: o.Conns, WarmUp: o.WarmUp.Seconds()}
	m := s.meter(report)

	report.Notes = append(report.Notes, s.measureRoom(ctx)...)
	s.roomAtStart = s.room.left.Load()
	following, stop := context.WithCancel(ctx)
	var follower sync.WaitGroup
	follower.Go(func() { s.followStore(following) })
	err = s.measure(ctx, l, m, report)
	stop()
	follower.Wait()

	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	s.notify("finishing")
	if ferr := l.finish(end); ferr != nil {
		if err == nil {
			report.Notes = append(report.Notes, fmt.Sprintf("failed to delete the benchmark data under %q: %v", s.prefix(), ferr))
		}
	}
	if err != nil {
		return nil, err
	}
	report.sum()
	return report, nil
}

// cleanupTimeout is the timeout for deleting the benchmark data.
const cleanupTimeout = time.Minute

// meter finds the server processes to measure. It adds a note for each endpoint whose process was
// not found.
func (s *session) meter(r *Report) *meter {
	m := &meter{pids: s.ServerPIDs}
	if _, err := sample(selfPID()); err != nil {
		r.Notes = append(r.Notes, errNoProc.Error())
		return &meter{}
	}
	if m.pids == nil {
		var missing []string
		m.pids, missing = listeners(s.Endpoints)
		for _, e := range missing {
			r.Notes = append(r.Notes, fmt.Sprintf("resource usage for %s is not shown: its process was not found or is not accessible to this user", e))
		}
	}
	return m
}

// measure runs the warm-up and the measurement.
func (s *session) measure(ctx context.Context, l load, m *meter, r *Report) error {
	s.notify("preparing")
	s.rec.set(newRecorder(l.kinds(), false)) // streams opened by prepare may record results immediately
	done, err := l.prepare(ctx)
	if errors.Is(err, ErrNoRoom) {
		return fmt.Errorf("preparing: %w: %s", ErrNoRoom, s.room.tightest)
	}
	if err != nil {
		return fmt.Errorf("preparing: %w", err)
	}
	r.Prepared = done
	clients := make([]*client, s.Clients)
	for i := range clients {
		do, err := l.worker(i)
		if err != nil {
			return err
		}
		clients[i] = &client{index: i, do: do}
	}
	if s.WarmUp > 0 {
		s.room.beginPhase(4) // Most of the room is for the measurement.
		if _, _, err := s.phase(ctx, l, clients, budget{name: "warming up", length: s.WarmUp}); err != nil {
			return fmt.Errorf("warming up: %w", err)
		}
	}
	self := &meter{pids: []int{selfPID()}}
	if err := errors.Join(m.start(), self.start()); err != nil {
		m.pids, self.pids = nil, nil
		r.Notes = append(r.Notes, err.Error())
	}
	s.room.beginPhase(1)
	rec, how, err := s.phase(ctx, l, clients, budget{name: "measuring", length: s.Length, total: s.Total})
	if err != nil {
		return err
	}
	r.Seconds, r.Open, r.Interrupted = how.elapsed.Seconds(), how.open, how.interrupted
	if s.room.ended.Load() {
		r.StoppedEarly = "further writes would come too close to " + s.room.tightest
	}
	if r.Servers, err = m.stop(); err != nil {
		r.Notes = append(r.Notes, "a server exited during the run: "+err.Error())
	}
	if own, err := self.stop(); err == nil && len(own) == 1 {
		r.Generator = &own[0]
	}
	if how.unsettled != nil {
		r.Notes = append(r.Notes, how.unsettled.Error())
	}
	for _, one := range rec.series {
		took := how.lastResponse
		if !one.request {
			took = how.elapsed
		}
		r.Series = append(r.Series, one.summary(took))
	}
	return nil
}

func (s *session) notify(phase string) {
	if s.observe != nil {
		s.observe(Progress{Phase: phase})
	}
}

// budget limits a phase by duration or by request count.
type budget struct {
	name   string
	length time.Duration
	total  int64
}

// outcome holds the timing of a completed phase.
type outcome struct {
	lastResponse time.Duration // time until the last response
	elapsed      time.Duration // time until settle returned
	open         *Open
	interrupted  bool
	unsettled    error
}

// phase runs all clients until the budget is used up, and then calls settle.
func (s *session) phase(ctx context.Context, l load, clients []*client, b budget) (*recorder, outcome, error) {
	rec := newRecorder(l.kinds(), s.observe != nil)
	s.rec.set(rec)
	p := &phase{s: s, rec: rec, begin: time.Now(), maxRequests: math.MaxInt64, end: math.MaxInt64}
	if b.total > 0 {
		p.maxRequests = b.total
	}
	if b.length > 0 {
		p.end = b.length
	}
	beside, stop := context.WithCancel(ctx)
	var helpers sync.WaitGroup
	helpers.Go(func() { p.watchdog(beside, clients) })
	helpers.Go(func() { s.report(beside, p, b.name) })
	var open *Open
	if s.Rate > 0 {
		open = p.openLoop(ctx, clients)
	} else {
		p.closedLoop(ctx, clients)
	}
	out := outcome{lastResponse: time.Since(p.begin), open: open, interrupted: ctx.Err() != nil}
	if !out.interrupted {
		settling, cancel := context.WithTimeout(ctx, settleTimeout(&s.Options))
		out.unsettled = l.settle(settling)
		cancel()
	}
	out.elapsed = time.Since(p.begin)
	stop()
	helpers.Wait()
	if out.interrupted && b.name != "measuring" {
		return nil, out, ctx.Err()
	}
	return rec, out, nil
}

// settleTimeout returns how long to wait for watch events or lease expirations after the last
// request.
func settleTimeout(o *Options) time.Duration {
	if o.settle > 0 {
		return o.settle
	}
	if o.Load == LoadLeaseExpire {
		return time.Duration(o.TTL)*time.Second + 2*time.Minute
	}
	return max(o.Timeout, firstResponseTimeout)
}

// report calls the observer once per second.
func (s *session) report(ctx context.Context, p *phase, name string) {
	if s.observe == nil {
		return
	}
	s.notify(name)
	last := p.begin
	for now := range wait.Every(ctx, time.Second) {
		h, failed := p.rec.interval()
		s.observe(Progress{Phase: name, Elapsed: now.Sub(p.begin), PerSecond: float64(h.TotalCount()) / now.Sub(last).Seconds(),
			P50: time.Duration(h.ValueAtQuantile(50)), P99: time.Duration(h.ValueAtQuantile(99)), Failed: failed})
		last = now
	}
}

// phase holds the state of a running warm-up or measurement. Times are relative to begin.
type phase struct {
	s           *session
	rec         *recorder
	begin       time.Time
	end         time.Duration // no request starts after this time
	total       atomic.Int64  // requests started
	maxRequests int64         // maximum number of requests to start
}

func (p *phase) now() time.Duration { return time.Since(p.begin) }

// over reports whether the phase must start no further request before its end.
func (p *phase) over(ctx context.Context) bool { return ctx.Err() != nil || p.s.room.ended.Load() }

// client is a simulated client. In a closed loop it sends requests back to back. In an open loop it
// takes the next scheduled request.
type client struct {
	index int
	do    worker

	mu      sync.Mutex
	ctx     context.Context
	cancel  context.CancelFunc
	began   time.Duration // start of the in-flight request; negative if there is none
	expired bool          // whether the watchdog canceled the request
}

// send sends one request, subject to the timeout. A per-request context deadline would cost more
// than all other work in the client, and would also be sent to the server. Instead, many requests
// share one context, which the watchdog cancels when a request takes too long.
func (c *client) send(ctx context.Context, p *phase, at time.Duration) (int, error) {
	c.mu.Lock()
	if c.ctx == nil || c.expired {
		c.ctx, c.cancel = context.WithCancel(ctx)
		c.expired = false
	}
	c.began = at
	use := c.ctx
	c.mu.Unlock()
	k, err := c.do(use)
	c.mu.Lock()
	c.began = -1
	expired := c.expired
	c.mu.Unlock()
	if err != nil && expired {
		err = errTimeout
	}
	return k, err
}

// release cancels the client's current context, which also closes its streams.
func (c *client) release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cancel != nil {
		c.cancel()
	}
	c.ctx, c.cancel = nil, nil
}

// watchdog cancels requests that exceed the timeout.
func (p *phase) watchdog(ctx context.Context, clients []*client) {
	for range wait.Every(ctx, max(p.s.Timeout/50, time.Millisecond)) {
		now := p.now()
		for _, c := range clients {
			c.mu.Lock()
			if c.cancel != nil && c.began >= 0 && now-c.began > p.s.Timeout && !c.expired {
				c.expired = true
				c.cancel()
			}
			c.mu.Unlock()
		}
	}
}

// failureBackoff is how long a closed-loop client waits after a failure. Without a backoff, the
// client would send 100,000 requests per second to a server that is down.
const failureBackoff = 10 * time.Millisecond

// closedLoop runs the clients in a closed loop: each client waits for a response before it sends
// the next request.
func (p *phase) closedLoop(ctx context.Context, clients []*client) {
	var wg sync.WaitGroup
	for _, c := range clients {
		wg.Go(func() {
			defer c.release()
			for !p.over(ctx) {
				at := p.now()
				if at >= p.end || p.total.Add(1) > p.maxRequests {
					return
				}
				k, err := c.send(ctx, p, at)
				if ctx.Err() != nil || errors.Is(err, ErrNoRoom) {
					return
				}
				p.rec.record(k, c.index, p.now()-at, err)
				if err != nil {
					wait.For(ctx, failureBackoff)
				}
			}
		})
	}
	wg.Wait()
}
