package loadgen

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// lateAfter is the start delay above which a request counts as late.
const lateAfter = time.Millisecond

// openLoop starts requests at a fixed rate, regardless of earlier responses. If all clients are
// busy, a request is queued, and its latency is measured from its scheduled time. When the schedule
// ends, queued requests may still start for one request timeout. Requests that remain queued after
// the timeout count as failed.
func (p *phase) openLoop(ctx context.Context, clients []*client) *Open {
	due := p.schedule()
	slots := make(chan time.Duration, len(clients)) // scheduled start times
	giveUp, cancel := context.WithCancel(ctx)
	defer cancel()
	var late, latest, started atomic.Int64
	var wg sync.WaitGroup
	for _, c := range clients {
		wg.Go(func() {
			defer c.release()
			for at := range slots {
				start := p.now()
				if p.over(giveUp) {
					continue // counted below as not started
				}
				started.Add(1)
				if behind := start - at; behind > lateAfter {
					late.Add(1)
					raise(&latest, int64(behind))
				}
				k, err := c.send(ctx, p, start)
				if ctx.Err() != nil || errors.Is(err, ErrNoRoom) {
					continue
				}
				p.rec.record(k, c.index, p.now()-at, err)
			}
		})
	}
	came := p.pace(ctx, due, slots, cancel)
	close(slots)
	wg.Wait()
	o := &Open{Rate: p.s.Rate, Due: came, Late: late.Load(), LatestMs: float64(latest.Load()) / 1e6}
	if !p.over(ctx) {
		o.NotStarted = o.Due - started.Load()
		for i := range o.NotStarted {
			p.rec.record(0, int(i), p.s.Timeout, errNotStarted) // the request was queued for at least the timeout
		}
	}
	return o
}

// schedule returns the total number of requests.
func (p *phase) schedule() int64 {
	if p.end != forever {
		return max(1, int64(p.s.Rate*p.end.Seconds()))
	}
	return p.maxRequests
}

const forever = time.Duration(1<<63 - 1)

// at returns the scheduled start time of request i.
func (p *phase) at(i int64) time.Duration {
	return time.Duration(float64(i) / p.s.Rate * float64(time.Second))
}

// pace sends the scheduled time of each of n requests to slots when that time arrives, and returns
// the number of requests that became due. It calls giveUp once the last request has waited longer
// than the timeout.
func (p *phase) pace(ctx context.Context, n int64, slots chan<- time.Duration, giveUp context.CancelFunc) (came int64) {
	last := p.at(n-1) + p.s.Timeout
	stop := time.AfterFunc(last-p.now(), giveUp)
	defer stop.Stop()
	end := time.NewTimer(last - p.now())
	defer end.Stop()
	s := newSleeper()
	defer s.close()
	for i := range n {
		at := p.at(i)
		if d := at - p.now(); d > 0 {
			s.sleep(ctx, d)
		}
		if p.over(ctx) {
			return i
		}
		select {
		case slots <- at:
			continue
		default:
		}
		select {
		case slots <- at:
		case <-ctx.Done():
			return i
		case <-end.C:
			return n // the remaining requests were due, but no client was free
		}
	}
	return n
}

// raise sets v to n if n is larger.
func raise(v *atomic.Int64, n int64) {
	for {
		old := v.Load()
		if n <= old || v.CompareAndSwap(old, n) {
			return
		}
	}
}
