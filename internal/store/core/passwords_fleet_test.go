package core

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wait"
)

// A loginFleet is a set of clients, each with its own address, that start within 5 s and retry within
// 2 s. The queue is real, and a hash is a delay that shares the processors with the other hashes.
type loginFleet struct {
	clients, processors int
	hash, timeout       time.Duration
	left                time.Duration // if not 0, a slow handshake leaves a random time below this
	gateway             bool          // the member learns no deadline, and only sees the client leave

	// exchange, if set, returns the time that an attempt needs before its login, and again after it.
	exchange func(*rand.Rand) time.Duration
}

// acceptedAt is a connection that knows only when it was accepted.
type acceptedAt time.Time

func (a acceptedAt) Accepted() time.Time { return time.Time(a) }

// busyHost delays most attempts by so much that they could log in, but not use the token.
func busyHost(random *rand.Rand) time.Duration {
	if random.IntN(5) == 0 {
		return 500 * time.Millisecond
	}
	return 3 * time.Second
}

// run lets the clients try for the given time. It returns the numbers of served clients and of hashes.
func (f loginFleet) run(t *testing.T, length time.Duration) (served, hashes int64) {
	p, err := newPasswords(0)
	must(t, err)
	queue := turns.NewQueue(f.processors, nil)
	processors := make(chan struct{}, f.processors)
	var running sync.WaitGroup
	var successes, attempts atomic.Int64

	logIn := func(ctx context.Context, from loginSource, conn acceptedAt) bool {
		work := turns.Begin(turns.Caller{Queue: queue, Connection: conn})
		if err := p.enter(ctx, work, from, p.cost); err != nil {
			return false
		}

		const slices = 8
		attempts.Add(1)
		start := time.Now()
		for range slices {
			processors <- struct{}{}
			<-time.After(f.hash / slices)
			<-processors
		}
		p.noteHash(p.cost, start)
		p.leave(work, time.Since(start), true)
		return ctx.Err() == nil
	}

	try := func(from loginSource, random *rand.Rand) bool {
		ctx, cancel := context.WithTimeout(t.Context(), f.timeout)
		defer cancel()

		var conn acceptedAt
		if f.left > 0 {
			wait.For(ctx, f.timeout-time.Duration(random.Int64N(int64(f.left))))
		}
		if f.exchange != nil {
			conn = acceptedAt(time.Now())
			delay := f.exchange(random)
			wait.For(ctx, delay)
			if !logIn(ctx, from, conn) {
				return false
			}
			wait.For(ctx, delay)
			return ctx.Err() == nil
		}
		if !f.gateway {
			return logIn(ctx, from, conn)
		}

		connected, hangUp := context.WithCancel(t.Context())
		context.AfterFunc(ctx, hangUp)
		return logIn(connected, from, conn)
	}

	end := time.Now().Add(length)
	for i := range f.clients {
		running.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(i)))
			<-time.After(time.Duration(random.Int64N(int64(5 * time.Second))))
			for port := 1; time.Now().Before(end); port++ {
				if try(loginSource{strconv.Itoa(i), strconv.Itoa(port)}, random) {
					successes.Add(1)
					return
				}
				<-time.After(time.Duration(random.Int64N(int64(2 * time.Second))))
			}
		})
	}
	running.Wait()

	if s := queue.Stats(); s.Running+s.Waiting+p.waiters != 0 {
		t.Errorf("the queue has %+v and %d logins wait, want nothing after the fleet has left", s, p.waiters)
	}
	return successes.Load(), attempts.Load()
}

func TestHashesOfAFleetEndInLogins(t *testing.T) {
	t.Parallel()
	const s, ms = time.Second, time.Millisecond
	for name, f := range map[string]loginFleet{
		"700 clients":      {clients: 700, processors: 2, hash: 72 * ms, timeout: 5 * s},
		"2,000 clients":    {clients: 2000, processors: 2, hash: 72 * ms, timeout: 5 * s},
		"short timeouts":   {clients: 700, processors: 1, hash: 72 * ms, timeout: 300 * ms},
		"slow handshakes":  {clients: 700, processors: 1, hash: 72 * ms, timeout: 5 * s, left: 110 * ms},
		"busy hosts":       {clients: 700, processors: 1, hash: 72 * ms, timeout: 5 * s, exchange: busyHost},
		"high cost":        {clients: 100, processors: 1, hash: 2300 * ms, timeout: 5 * s},
		"gateway":          {clients: 700, processors: 2, hash: 72 * ms, timeout: 5 * s, gateway: true},
		"gateway and cost": {clients: 100, processors: 1, hash: 2300 * ms, timeout: 5 * s, gateway: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const length = 40 * time.Second
				served, hashes := f.run(t, length)
				t.Logf("%d clients were served with %d hashes", served, hashes)

				// An idle member wastes nothing, so it must also use its processors.
				possible := min(int64(f.clients), int64(f.processors)*int64(length/f.hash))
				if 2*served < max(hashes, possible) {
					t.Errorf("want at least half of the hashes, and of the %d possible logins", possible)
				}
			})
		})
	}
}

func TestEveryClientOfAFleetGetsIn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := loginFleet{clients: 700, processors: 1, hash: 72 * time.Millisecond, timeout: 5 * time.Second}
		if served, _ := f.run(t, 2*700*f.hash); served != 700 {
			t.Errorf("%d clients were served in twice the time of their hashes, want all 700", served)
		}
	})
}

func TestFleetOfOnlyLateClientsGetsIn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		slowNetwork := func(*rand.Rand) time.Duration { return 1500 * time.Millisecond }
		f := loginFleet{clients: 200, processors: 1, hash: 72 * time.Millisecond, timeout: 5 * time.Second, exchange: slowNetwork}
		if served, _ := f.run(t, 2*(1+lateRestFactor)*200*f.hash); served != 200 {
			t.Errorf("%d clients were served, want all 200", served)
		}
	})
}

func TestStalledHashDelaysLoginsOnlyBriefly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p, queue := withSuspect(t), turns.NewQueue(1, nil)
		p.noteHash(p.cost, time.Now().Add(-time.Minute))
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if p.tooLate(ctx, p.cost-1, 0) {
			t.Error("a slow hash stops the logins of a lower cost, want a forecast for each cost")
		}

		start := time.Now()
		work, err := enterQueue(ctx, p, queue, loginSource{"good", "1"})
		must(t, err)
		p.leave(work, 0, true)
		if waited := time.Since(start); waited != forecastTime {
			t.Errorf("the login waited for %v, want %v", waited, forecastTime)
		}
	})
}
