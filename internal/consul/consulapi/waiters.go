package consulapi

import (
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

// waiters counts the waiting blocking queries, per client and in total.
type waiters struct {
	mu   sync.Mutex
	held map[string]int
	all  int
}

// enter adds a blocking query of client; release removes it. It returns an error if a limit is exceeded.
func (w *waiters) enter(client string, each, all int) (release func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.held[client] >= each || w.all >= all {
		return nil, refuse(http.StatusTooManyRequests, "Too many blocking queries at once: this agent holds up to %d of one client and %d in all", each, all)
	}
	w.held[client]++
	w.all++
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.all--
		if w.held[client]--; w.held[client] == 0 {
			delete(w.held, client)
		}
	}, nil
}

// client returns the key for the limit per client: the certificate of the connection or, without one, its address.
func (c *call) client() string {
	if cert, ok := c.who.Certificate(); ok {
		return cert.Issuer + "/" + cert.Serial
	}
	host, _, err := net.SplitHostPort(c.r.RemoteAddr)
	if err != nil {
		return c.r.RemoteAddr
	}
	return host
}

// jittered adds up to a 32nd of wait at random, so that clients that began together do not return together. Consul adds up to a 16th, and
// clients such as Patroni do not expect much more. The other half of it is left for the network.
func (a *API) jittered(wait time.Duration) time.Duration {
	span := uint64(wait / 32)
	var b [8]byte
	if _, err := io.ReadFull(a.o.Rand, b[:]); err != nil || span == 0 {
		return wait
	}
	return wait + time.Duration(binary.LittleEndian.Uint64(b[:])%span)
}
