package authn

import (
	"net"
	"sync"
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
	waiting []*conn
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
	addr := addressOf(c)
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
	addr := addressOf(c)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.active--
	dec(a.running, addr)
	dec(a.perAddr, addr)
	for i, w := range a.waiting {
		from := addressOf(w)
		if from != "" && a.running[from] >= a.maxPerAddress {
			continue
		}
		a.waiting = append(a.waiting[:i], a.waiting[i+1:]...)
		a.active++
		a.running[from]++
		return w
	}
	return nil
}

// drain removes and returns all waiting connections.
func (a *admission) drain() []*conn {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := a.waiting
	a.waiting = nil
	for _, c := range all {
		dec(a.perAddr, addressOf(c))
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
