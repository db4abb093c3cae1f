package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/test/history"
)

// failure is a way in which a leader fails.
type failure int

const (
	killed   failure = iota // its connections are closed and refused
	frozen                  // it is silent
	isolated                // it is cut off from the other members
	failures
)

// shortestFreeze is the shortest pause that is measured. After a shorter pause, the leader may
// continue before it has a successor.
const shortestFreeze = 3 * time.Second

// longestOutage is the guaranteed recovery time in seconds, which is two election timeouts.
const longestOutage = 2

// longestIsolation is the guaranteed recovery time in seconds after the leader is cut off. The
// guarantee covers the maximum, so it allows for a second election.
const longestIsolation = 5

// outages are recovery times in seconds, in ascending order.
type outages []float64

// percentile must not be called on an empty list.
func (o outages) percentile(p int) float64 { return o[(p*len(o)+99)/100-1] }

// String returns the median and the maximum.
func (o outages) String() string {
	if len(o) == 0 {
		return "not measured"
	}
	return fmt.Sprintf("%.2f s (p50 of %d; maximum %.2f s)", o.percentile(50), len(o), o.percentile(100))
}

// recoveries measures the time from a leader's failure to the first acknowledgement of a write that
// was requested after the failure.
type recoveries struct {
	l    *load
	acks chan ack
	say  func(format string, args ...any)

	mu    sync.Mutex
	since int64 // when the leader died; 0: nothing is measured
	done  chan struct{}
	how   failure
	took  [failures]outages
}

// listen takes the acknowledgements of writes until ctx is done.
func (r *recoveries) listen(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case a := <-r.acks:
			r.mu.Lock()
			if r.since != 0 && a.call >= r.since {
				took := time.Duration(a.back - r.since).Seconds()
				r.say("writes resumed %.2f s after the leader failed", took)
				r.took[r.how] = append(r.took[r.how], took)
				r.since = 0
				close(r.done)
			}
			r.mu.Unlock()
		}
	}
}

// leaderFailed begins a measurement: the survivors are asked to write, anew every 50 ms, until one of them has. The load alone
// would not do: its requests may all wait for an answer of the dead.
func (r *recoveries) leaderFailed(ctx context.Context, how failure, at int64, leader *member) {
	survivors := slices.DeleteFunc(r.l.c.all(), func(m *member) bool { return m == leader })
	r.mu.Lock()
	if r.since != 0 || len(survivors) == 0 {
		r.mu.Unlock()
		return // another fault interferes: this one is not measured
	}
	done := make(chan struct{})
	r.since, r.done, r.how = at, done, how
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	var asked sync.WaitGroup
	go func() {
		defer cancel()
		for i := 0; ctx.Err() == nil; i++ {
			m := survivors[i%len(survivors)]
			asked.Go(func() {
				c := r.l.client()
				if conn, err := r.l.connection(m.slot, c.id); err == nil {
					c.do(context.WithoutCancel(ctx), m.slot, conn, history.Request{Kind: history.Put, Key: "probe", Value: r.l.unique()})
				}
			})
			select {
			case <-done:
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	}()
}

// abandon ends a measurement when another fault begins. It counts only if it is already a miss.
func (r *recoveries) abandon(at int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.since != 0 {
		limit := float64(longestOutage)
		if r.how == isolated {
			limit = longestIsolation
		}
		if took := time.Duration(at - r.since).Seconds(); took > limit {
			r.took[r.how] = append(r.took[r.how], took)
		}
		r.since = 0
		close(r.done)
	}
}

// result is what was measured, in order of size.
func (r *recoveries) result(how failure) outages {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(slices.Values(r.took[how]))
}
