package agentapi

import (
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// Backoff limits for a server that has failed. maxBackoff bounds the time until an agent uses a
// server that has returned.
const (
	minBackoff = 100 * time.Millisecond
	maxBackoff = 4 * time.Second
)

// condition is what an agent last learned about a server. Lower values are better.
type condition uint8

const (
	working    condition = iota // nothing is known against the server
	leaderless                  // the server responds, but can serve only stale reads
	silent                      // the server serves nothing
)

// conditionOf returns the condition of a server that has responded.
func conditionOf(knowsLeader bool) condition {
	if knowsLeader {
		return working
	}
	return leaderless
}

// health tracks the recent failures of one server. The zero value stands for a working server.
type health struct {
	condition condition
	failures  int
	until     time.Time // pick skips the server until this time
}

// choice selects the server to call. The server that responded most recently is preferred. If the
// preferred server fails, a replacement is chosen at random from the servers in the best
// condition. Random selection distributes the load across the remaining servers.
//
// adminclient.Client uses simpler rules, because it makes single interactive requests. In contrast,
// thousands of agents send requests continuously, and their writes must not be applied twice.
type choice struct {
	now  func() time.Time
	intn func(int) int

	mu      sync.Mutex
	current string
	reserve string            // serves the stale reads while no server is working
	servers map[string]health // the servers that are not working
}

// pick returns the server to call, or how long to wait if all servers are backing off.
func (c *choice) pick(known []string) (address string, pause time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetLocked(known)
	now := c.now()
	for state := working; state <= silent; state++ {
		fits := func(s string) bool { return c.servers[s].condition == state && !now.Before(c.servers[s].until) }
		if address = c.drawLocked(&c.current, known, fits); address != "" {
			return address, 0
		}
	}
	pause = maxBackoff
	for _, s := range known {
		pause = min(pause, c.servers[s].until.Sub(now))
	}
	return "", pause
}

// pickStale returns the server for a call that needs no leader, and its condition. The backoff does
// not apply, because calls that need a leader keep extending it. The address is empty if every
// server is silent or has been tried.
func (c *choice) pickStale(known, tried []string) (address string, state condition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetLocked(known)
	fits := func(s string) bool { return c.servers[s].condition == state && !slices.Contains(tried, s) }
	if address = c.drawLocked(&c.current, known, fits); address == "" {
		state = leaderless
		address = c.drawLocked(&c.reserve, known, fits)
	}
	return address, state
}

// drawLocked returns *kept if that server fits. Otherwise it replaces *kept with a random server
// that fits, or returns "" if there is none.
func (c *choice) drawLocked(kept *string, known []string, fits func(string) bool) string {
	if slices.Contains(known, *kept) && fits(*kept) {
		return *kept
	}
	fit := slices.DeleteFunc(slices.Clone(known), func(s string) bool { return !fits(s) })
	if len(fit) == 0 {
		return ""
	}
	*kept = fit[c.intn(len(fit))]
	return *kept
}

func (c *choice) forgetLocked(known []string) {
	for s := range c.servers {
		if !slices.Contains(known, s) {
			delete(c.servers, s)
		}
	}
}

// order sorts the known servers by their condition, starting with the result of pickStale.
func (c *choice) order(known []string) []string {
	first, _ := c.pickStale(known, nil)
	c.mu.Lock()
	defer c.mu.Unlock()
	rank := func(s string) int {
		if s == first {
			return -1
		}
		return int(c.servers[s].condition)
	}
	return slices.SortedStableFunc(slices.Values(known), func(a, b string) int { return rank(a) - rank(b) })
}

// replaceable reports whether address is silent while another server is not.
func (c *choice) replaceable(address string, known []string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.servers[address].condition == silent && slices.ContainsFunc(known, func(s string) bool { return c.servers[s].condition != silent })
}

// observed records the condition of a server. It ends the backoff of a working server, and never
// begins a backoff.
func (c *choice) observed(address string, state condition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if state == working {
		delete(c.servers, address)
		return
	}
	h := c.servers[address]
	h.condition = state
	c.demoteLocked(address, h)
}

// prefer makes address the preferred server.
func (c *choice) prefer(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current = address
}

// failed records that a call to a server has failed with err, and extends the server's backoff.
func (c *choice) failed(address string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := c.servers[address]
	h.until = c.now().Add(wait.Backoff{First: minBackoff, Limit: maxBackoff}.Jittered(h.failures, c.intn))
	h.condition, h.failures = conditionAfter(err), h.failures+1
	c.demoteLocked(address, h)
}

func (c *choice) demoteLocked(address string, h health) {
	c.servers[address] = h
	if c.current == address {
		c.current = ""
	}
}
