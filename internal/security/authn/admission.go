package authn

import (
	"net"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
)

// admission limits the number of concurrent handshakes, in total and per address. Additional
// connections wait in a bounded queue without using a goroutine. When the queue is full, new
// connections are closed.
type admission struct {
	maxActive, maxPerAddress, maxWaiting int

	mu      sync.Mutex
	active  int
	perAddr map[string]int // active and waiting
	running map[string]int // active
	waiting []*conn        // oldest first
	order   turns.Order
	served  uint // connections that have started after a wait
}

const (
	defaultHandshakes        = 512
	defaultPerAddress        = 128
	defaultPublicConnections = 512
	waitingFactor            = 8 // queue slots per concurrent handshake
)

// verdict is the admission decision for a new connection.
type verdict uint8

const (
	refuse verdict = iota
	start
	enqueue
)

// enter decides whether c starts its handshake now, waits, or is closed.
func (a *admission) enter(c *conn) verdict {
	addr := c.host
	a.mu.Lock()
	defer a.mu.Unlock()
	limit := a.maxPerAddress
	if addr == "" {
		limit = a.maxActive
	}
	switch {
	case a.active < a.maxActive && a.running[addr] < limit:
		a.active++
		a.running[addr]++
		a.perAddr[addr]++
		return start
	case len(a.waiting) < a.maxWaiting && a.perAddr[addr] < limit*waitingFactor:
		a.perAddr[addr]++
		a.waiting = append(a.waiting, c)
		return enqueue
	}
	return refuse
}

// leave releases the slot of c, whose handshake has finished, and returns the next connection to
// start, if any.
func (a *admission) leave(c *conn) *conn {
	addr := c.host
	a.mu.Lock()
	defer a.mu.Unlock()
	a.active--
	dec(a.running, addr)
	dec(a.perAddr, addr)
	waiting := slices.All(a.waiting)
	if a.order.NewestFirst(time.Now(), a.served) {
		waiting = slices.Backward(a.waiting)
	}
	for i, w := range waiting {
		from := w.host
		if from != "" && a.running[from] >= a.maxPerAddress {
			continue
		}
		a.waiting = append(a.waiting[:i], a.waiting[i+1:]...)
		a.served++
		a.active++
		a.running[from]++
		return w
	}
	return nil
}

// gaveUp records that a client has left while it waited.
func (a *admission) gaveUp() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.order.GaveUp(time.Now())
}

// drain removes and returns all waiting connections.
func (a *admission) drain() []*conn {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := a.waiting
	a.waiting = nil
	for _, c := range all {
		dec(a.perAddr, c.host)
	}
	return all
}

func dec(m map[string]int, key string) {
	if m[key]--; m[key] <= 0 {
		delete(m, key)
	}
}

// addressOf returns the key for the per-address limit: the IPv4 address, the /64 prefix of an IPv6
// address, or "" for a Unix socket.
func addressOf(c net.Conn) string {
	tcp, ok := c.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return ""
	}
	if v4 := tcp.IP.To4(); v4 != nil {
		return string(v4)
	}
	return string(tcp.IP.Mask(net.CIDRMask(64, 128)))
}
