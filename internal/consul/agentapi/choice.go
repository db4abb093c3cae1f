package agentapi

import (
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// Backoff limits for a server that has failed.
const (
	minBackoff = 100 * time.Millisecond
	maxBackoff = 10 * time.Second
)

// health tracks the recent failures of one server.
type health struct {
	failures int
	until    time.Time // the server is skipped until this time
}

// choice selects the server to call. The server that responded most recently is preferred. If the
// preferred server fails, a replacement is chosen at random from the servers that have not failed
// recently. Random selection distributes the load across the remaining servers.
//
// adminclient.Client uses simpler rules, because it makes single interactive requests. In contrast,
// thousands of agents send requests continuously, and their writes must not be applied twice.
type choice struct {
	now  func() time.Time
	intn func(int) int

	mu      sync.Mutex
	current string
	servers map[string]*health // servers that have failed
}

// pick returns the server to call, or how long to wait if all servers are backing off.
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

// order sorts the known servers by preference: the result of pick comes first, and failed servers
// come last.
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

// succeeded records that a server responded.
func (c *choice) succeeded(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.servers, address)
}

// prefer makes address the preferred server.
func (c *choice) prefer(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = address
}

// failed records that a server did not respond.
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
