package agentapi

import (
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// The back-off from a server that failed.
const (
	minBackoff = 100 * time.Millisecond
	maxBackoff = 10 * time.Second
)

// health is the state of one server.
type health struct {
	failures int
	until    time.Time // it is not asked before this time
}

// choice decides which server is asked. It stays with the server that answered last. If that one fails, it chooses at random among those
// that have not failed recently, so that the agents of a failed server are spread over the others.
//
// adminclient.Client has simpler rules, because it makes single requests for a person who waits. Thousands of agents send requests all the time, and
// their writes must not be done twice.
type choice struct {
	now  func() time.Time
	intn func(int) int

	mu      sync.Mutex
	current string
	servers map[string]*health // those that have failed
}

// pick returns the server to ask, or how long to wait before one may be asked again.
func (c *choice) pick(known []string) (address string, pause time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := range c.servers {
		if !slices.Contains(known, s) {
			delete(c.servers, s)
		}
	}
	now := c.now()
	var fit []string
	pause = maxBackoff
	for _, s := range known {
		h := c.servers[s]
		if h != nil && now.Before(h.until) {
			pause = min(pause, h.until.Sub(now))
			continue
		}
		if s == c.current {
			return s, 0
		}
		fit = append(fit, s)
	}
	if len(fit) == 0 {
		return "", pause
	}
	c.current = fit[c.intn(len(fit))]
	return c.current, 0
}

// order returns the known servers with the one that pick chooses first, and those that have failed last.
func (c *choice) order(known []string) []string {
	first, _ := c.pick(known)
	c.mu.Lock()
	defer c.mu.Unlock()
	rank := func(s string) int {
		switch {
		case s == first:
			return 0
		case c.servers[s] == nil:
			return 1
		}
		return 2
	}
	return slices.SortedStableFunc(slices.Values(known), func(a, b string) int { return rank(a) - rank(b) })
}

// well records that a server has answered.
func (c *choice) well(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.servers, address)
}

// failed records that a server has not answered.
func (c *choice) failed(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := c.servers[address]
	if h == nil {
		h = &health{}
		c.servers[address] = h
	}
	h.failures++
	backoff := wait.Backoff{First: minBackoff, Limit: maxBackoff}.Jittered(h.failures-1, c.intn)
	h.until = c.now().Add(backoff)
	if c.current == address {
		c.current = ""
	}
}
