package agentapi

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/store/core"
)

// This file finds a server for stale reads, which include DNS. They must wait neither for a leader
// nor for a connection to a host that is down, so a probe checks the other servers for them.

const (
	stalePatience = 500 * time.Millisecond // how long a stale read waits before it starts a probe
	probeTime     = time.Second            // how long a server has to respond to a probe
)

// conditionAfter returns the condition of a server whose call has failed with a retryable error.
func conditionAfter(err error) condition {
	if f, ok := errors.AsType[*failure](err); ok && f.fromServer && !errors.Is(err, ErrNotMember) && !errors.Is(err, ErrStopping) {
		return leaderless
	}
	return silent
}

func hasLeader(servers []core.Server) bool {
	return slices.ContainsFunc(servers, func(s core.Server) bool { return s.Leader })
}

// prober holds the latest probe of a client.
type prober struct {
	mu    sync.Mutex // leaf lock
	began time.Time
	done  chan struct{}
}

// probe asks all known servers concurrently for their condition, unless a probe has begun within
// maxAge. The channel is closed when the probe has ended, which takes at most probeTime.
func (c *Client) probe(maxAge time.Duration) <-chan struct{} {
	now, p := c.o.Now(), &c.prober
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.done != nil && now.Sub(p.began).Abs() < maxAge {
		return p.done
	}
	done := make(chan struct{})
	p.began, p.done = now, done
	go func() {
		defer close(done)
		ctx, cancel := context.WithTimeout(context.Background(), probeTime)
		defer cancel()
		var calls sync.WaitGroup
		for _, address := range c.o.Servers() {
			calls.Go(func() {
				state := silent
				if servers, err := c.ServersAt(ctx, address); err == nil {
					state = conditionOf(hasLeader(servers))
				}
				c.choice.observed(address, state)
			})
		}
		calls.Wait()
	}()
	return done
}

// pick returns the server for the next attempt of q, or how long to wait. A stale read ignores the
// backoff only once for each server, so that its retries do not become a busy loop.
func (c *Client) pick(q *rpcRequest, servers, tried []string) (address string, pause time.Duration) {
	if q.stale {
		if address, state := c.choice.pickStale(servers, tried); address != "" {
			if state == leaderless && len(servers) > 1 { // another server may have a leader by now
				c.probe(maxBackoff)
			}
			return address, 0
		}
	}
	return c.choice.pick(servers)
}

// attemptStale is like attempt, but gives up on a slow server if a probe shows that the server is
// silent while another server responds. A server that is merely busy with the query keeps it.
func (c *Client) attemptStale(ctx context.Context, address string, q rpcRequest) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	slow := time.AfterFunc(stalePatience, func() {
		<-c.probe(probeTime)
		if c.choice.replaceable(address, c.o.Servers()) {
			cancel()
		}
	})
	defer slow.Stop()
	return c.attempt(ctx, address, q)
}
